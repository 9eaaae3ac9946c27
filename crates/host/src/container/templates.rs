//! Reads the templates from which Bitnami's and Confluent's images generate `zoo.cfg`. Users mount their own
//! copy to add keys that have no variable. zkfast uses the plain lines, and reports those that need Jinja.

use super::{
    access::{self, Concern},
    assignments::Assignment,
    filesystem::ContainerFiles,
    images::Vendor,
    remarks::Remarks,
};
use zkfast_text::encoding;

const TEMPLATES: [(Vendor, &str); 2] = [
    (Vendor::Bitnami, "/opt/bitnami/zookeeper/conf/zoo_sample.cfg"),
    (Vendor::Confluent, "/etc/confluent/docker/zookeeper.properties.template"),
];

/// The unconditional lines in the templates of these images.
pub(super) fn lines(vendors: &[Vendor], files: &ContainerFiles, remarks: &mut Remarks) -> Vec<Assignment> {
    let mut lines = Vec::new();
    for (vendor, path) in TEMPLATES.into_iter().filter(|(vendor, _)| vendors.contains(vendor)) {
        let Ok(bytes) = files.read(path) else { continue };
        let mut open_blocks = 0;
        for text in encoding::text(&bytes).lines().map(str::trim) {
            open_blocks += block_balance(text);
            if !text.starts_with(|char: char| char.is_ascii_alphanumeric()) {
                continue;
            }
            let line = Assignment::line_from(path, &[vendor], text);
            let is_computed = open_blocks > 0 || text.contains("{{");
            // Bitnami's image overwrites the keys for which it has a default.
            let is_default = vendor
                .default_for(&line.key)
                .is_some_and(|value| vendor == Vendor::Bitnami || value == line.value);
            if is_computed {
                report_computed(&line, vendor, remarks);
            } else if !is_default {
                lines.push(line);
            }
        }
    }
    lines
}

/// The Jinja blocks that a line opens, less those that it closes.
fn block_balance(text: &str) -> i32 {
    let keywords = text
        .split("{%")
        .skip(1)
        .filter_map(|tag| tag.trim_start_matches(['-', ' ']).split([' ', '-', '%']).next());
    let change = |keyword| match keyword {
        "if" | "for" => 1,
        "endif" | "endfor" => -1,
        _ => 0,
    };
    keywords.map(change).sum()
}

fn report_computed(line: &Assignment, vendor: Vendor, remarks: &mut Remarks) {
    let Assignment { key, source, .. } = line;
    match access::concern(key, "") {
        // The image's own template computes these lines from variables that have rows.
        Concern::Members => {}
        _ if vendor.default_for(key).is_some() => {}
        Concern::Restriction => remarks.refuse(format!(
            "{source} computes {key}, which restricts access, but zkfast runs no templates. Move the line to \
             ZOO_CFG_EXTRA."
        )),
        _ => line.ignore("zkfast runs no templates. Move the line to ZOO_CFG_EXTRA", remarks),
    }
}
