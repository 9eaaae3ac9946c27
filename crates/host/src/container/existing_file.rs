//! Handles a `zoo.cfg` that is mounted into the container, or left from an earlier start. As in the official
//! image and Bitnami's, it replaces all lines that the container's variables would set.

use super::{
    access::{self, Concern},
    admin_server::{self, ADDRESS, ENABLED},
    assignments::{Assignment, Assignments},
    images::Vendor,
    remarks::Remarks,
};
use zkfast_config::properties::{self, Property};

pub(super) struct ExistingFile {
    path: String,
    lines: Vec<Property>,
}

impl ExistingFile {
    /// The server reports a file that cannot be parsed.
    pub(super) fn new(path: &str, bytes: &[u8]) -> Self {
        Self { path: path.to_owned(), lines: properties::parse(bytes).unwrap_or_default() }
    }

    pub(super) fn get(&self, key: &str) -> Option<&str> {
        properties::value_of(&self.lines, key)
    }

    /// The number of server lines. A dynamic file counts as two, because callers only distinguish one server
    /// from several.
    pub(super) fn server_count(&self) -> usize {
        let listed = self.lines.iter().filter(|line| line.key.starts_with("server.")).count();
        if self.get("dynamicConfigFile").is_some() { 2 } else { listed }
    }

    /// Whether the file already has the effect of `line`.
    fn contains(&self, line: &Assignment) -> bool {
        // A reconfig moves these keys to the dynamic file.
        let may_move = line.concern() == Concern::Members
            || line.key.starts_with("clientPort")
            || line.key == "peerType";
        // The name after `authProvider.` is arbitrary.
        let is_provider = |own: &Property| own.key.starts_with("authProvider.") && own.value == line.value;
        self.get(&line.key) == Some(&line.value)
            || may_move && self.get("dynamicConfigFile").is_some()
            || self.lines.iter().any(is_provider)
    }

    /// Whether an earlier start has written the file from these assignments.
    pub(super) fn was_generated_from(&self, merged: &Assignments) -> bool {
        // An open address is passed as a flag, so a line for it is the user's.
        let has_own_address =
            self.get(ADDRESS).is_some() && !merged.get(ADDRESS).is_some_and(Assignment::is_line);
        !has_own_address && merged.iter().filter(|one| one.is_line()).all(|line| self.contains(line))
    }

    /// Removes the lines from `merged`, and reports those that the file does not have. The `flags` that
    /// those lines overrode apply again.
    pub(super) fn replace_lines(
        &self,
        merged: &mut Assignments,
        flags: &Assignments,
        chosen: Vendor,
        remarks: &mut Remarks,
    ) {
        let path = &self.path;
        let lines: Vec<_> = merged.iter().filter(|one| one.is_line()).cloned().collect();
        for line in lines {
            merged.remove(&line.key);
            let concern_in_file = self.get(&line.key).map(|value| access::concern(&line.key, value));
            let loses_restriction =
                line.concern() == Concern::Restriction && concern_in_file != Some(Concern::Restriction);
            let is_default = line.vendors.is_empty();
            if self.contains(&line) || line.vendors.contains(&Vendor::Official) {
                // No message is needed. Users of the official image know that its variables only fill a new
                // file.
            } else if is_default {
                // Of the defaults, only the AdminServer's loopback address stays, as a flag.
                if line.key == ADDRESS && concern_in_file.is_none() && self.get(ENABLED) != Some("false") {
                    admin_server::explain_loopback(path, remarks);
                    merged.put(admin_server::as_default_flag(line));
                }
            } else if loses_restriction && concern_in_file.is_none() && line.key.starts_with("admin.") {
                // A flag keeps the restriction, because no line of the file overrides it.
                merged.put(admin_server::as_default_flag(line));
            } else if loses_restriction {
                let Assignment { key, source, .. } = line;
                remarks.refuse(format!(
                    "{source} restricts access, but the existing {path} lacks {key} or has another value. \
                     Correct that file, or unset the variable."
                ));
            } else {
                remarks.ignore(&line.source, format!("the existing {path} takes precedence"));
            }
        }
        flags.iter().for_each(|flag| merged.put_if_unset(flag.clone()));
        match self.get(ADDRESS) {
            // The server would warn that the file overrides the default.
            Some(_) => merged.remove(ADDRESS),
            None => merged.put_if_unset(admin_server::open_address(chosen)),
        }
    }
}
