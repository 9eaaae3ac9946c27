//! Decides which JAAS file a container's server reads, and whether the container's entry point may write
//! `zoo_jaas.conf` from Bitnami's SASL variables.
//!
//! Bitnami's image writes that file, and appends its flag to `JVMFLAGS`, only when it also writes `zoo.cfg`.
//! So the variables win over a flag, unless the user has supplied `zoo.cfg`.

use super::{
    assignments::{Assignment, Assignments, SettingForm},
    choice::{self, ImageChoice},
    filesystem::ContainerFiles,
    images::Vendor,
    logins::{ImageLogins, MODULE},
    remarks::Remarks,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use sha2::{Digest, Sha256};
use std::{os::unix::fs::MetadataExt, path::Path};
use zkfast_config::sasl::{JAAS_KEY, jaas_path};

/// In the image, this is another name of the same file.
const BITNAMI_PATH: &str = "/opt/bitnami/zookeeper/conf/zoo_jaas.conf";

/// The mode that versions 0.3.0 and 0.4.0 gave the file, and the same after Kubernetes has applied `fsGroup`.
const HEADERLESS_MODES: [u32; 2] = [0o600, 0o660];

const UNUSED_LOGINS: &str = "each SASL login in the variables";

#[derive(Clone, Copy, PartialEq, Eq)]
enum JaasAuthor {
    /// The file does not exist.
    Nobody,
    EntryPoint,
    /// Versions 0.3.0 and 0.4.0 wrote no header, and wrote the file even if the server did not read it.
    HeaderlessEntryPoint,
    User,
}

pub(super) struct JaasFile {
    pub(super) path: String,
    author: JaasAuthor,
}

impl JaasFile {
    pub(super) fn find(path: String, files: &ContainerFiles) -> Self {
        Self { author: author(&path, files), path }
    }

    pub(super) fn is_from_user(&self) -> bool {
        self.author == JaasAuthor::User
    }

    /// The flag that names this file, if the variables turn SASL on.
    pub(super) fn flag(&self, logins: &ImageLogins) -> Option<Assignment> {
        let flag = Assignment::flag(logins.source?, &[Vendor::Bitnami], JAAS_KEY, &self.path);
        Some(Assignment { form: SettingForm::DefaultFlag(JAAS_KEY.to_owned()), ..flag })
    }

    /// Chooses between this file and one that a flag names. Leaves in `logins.jaas` the text for this file,
    /// or nothing if the server reads the other one.
    pub(super) fn choose(
        &self,
        logins: &mut ImageLogins,
        merged: &mut Assignments,
        choice: &ImageChoice,
        has_other_zoo_cfg: bool,
        remarks: &mut Remarks,
    ) {
        let Some(own_flag) = self.flag(logins) else { return };
        let other =
            merged.get(&own_flag.key).filter(|flag| !flag.is_line() && !self.is_named(&flag.value)).cloned();
        if let Some(other) = other {
            // If an earlier start has written the file, `zoo.cfg` differs because variables have changed.
            let is_user_config = has_other_zoo_cfg && self.author != JaasAuthor::EntryPoint;
            let is_bitnami = choice.trusted == Vendor::Bitnami;
            // The flag wins, unless Bitnami's image would have replaced it with the logins of the variables.
            if !logins.has_accounts || is_user_config || !is_bitnami {
                let mut reason = format!("{} names another JAAS file. Remove that flag", other.source);
                if !is_bitnami && !is_user_config {
                    reason = format!("{reason}. {}", choice::advice(Vendor::Bitnami));
                }
                if logins.has_accounts {
                    remarks.ignore(UNUSED_LOGINS, reason);
                }
                logins.jaas.clear();
                return;
            }
            other.ignore(&format!("with {}, the logins are in {}", own_flag.source, self.path), remarks);
            merged.put(own_flag);
        }
        if logins.has_accounts && self.is_from_user() {
            let reason = format!("{} is your own file. Remove it to use the variables", self.path);
            remarks.ignore(UNUSED_LOGINS, reason);
        }
        logins.jaas = format!("{}\n{}", header(&logins.jaas), logins.jaas);
    }

    /// Whether the value of the JAAS flag names this file.
    fn is_named(&self, flag_value: &str) -> bool {
        let named = jaas_path(flag_value);
        let named = named.to_str().unwrap_or_default().trim_start_matches('/');
        [self.path.as_str(), BITNAMI_PATH].iter().any(|path| path.trim_start_matches('/') == named)
    }
}

/// The first line of a generated file. If the checksum in it no longer matches, the user has edited the file.
fn header(sections: &str) -> String {
    let checksum = STANDARD.encode(Sha256::digest(sections.as_bytes()));
    format!("// zkfast writes this file from the container's variables, until you edit it. {checksum}")
}

fn author(path: &str, files: &ContainerFiles) -> JaasAuthor {
    let Some(entry) = files.entry(path) else { return JaasAuthor::Nobody };
    if !entry.is_file() || files.is_mount_point(path) {
        return JaasAuthor::User;
    }
    let bytes = files.read(path).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let has_old_mode = HEADERLESS_MODES.contains(&(entry.mode() & 0o777));
    match text.split_once('\n') {
        Some((first, sections)) if first == header(sections) => JaasAuthor::EntryPoint,
        Some(_) if has_old_mode && is_headerless_text(&text) && has_old_java_env(path, files) => {
            JaasAuthor::HeaderlessEntryPoint
        }
        _ => JaasAuthor::User,
    }
}

/// Whether version 0.3.0 or 0.4.0 has written its `java.env` beside the file. Later ones add a comment.
fn has_old_java_env(path: &str, files: &ContainerFiles) -> bool {
    let java_env = Path::new(path).with_file_name("java.env");
    let bytes = files.read(&java_env.to_string_lossy()).unwrap_or_default();
    let unquoted = String::from_utf8_lossy(&bytes).replace(['"', '\''], "");
    unquoted.starts_with(&format!("CLIENT_JVMFLAGS=-D{JAAS_KEY}={path} $CLIENT_JVMFLAGS\n"))
}

/// Whether each line is a section exactly as versions 0.3.0 and 0.4.0 wrote it.
fn is_headerless_text(text: &str) -> bool {
    let is_section = |line: &str| {
        let Some((name, rest)) = line.split_once(" { ") else { return false };
        let options = rest.strip_prefix(MODULE).and_then(|rest| rest.strip_suffix("; };\n"));
        options.is_some_and(|options| match name {
            "Server" | "QuorumServer" => options.split(' ').skip(1).all(|one| one.starts_with("user_")),
            "Client" | "QuorumLearner" => options.starts_with(" username=\""),
            _ => false,
        })
    };
    text.split_inclusive('\n').all(is_section)
}
