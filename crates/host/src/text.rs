//! Makes users' text safe for a terminal, a log line or a printed command.

use std::{borrow::Cow, path::Path};
use zkfast_wire::Acl;

/// Text from a file or another host, on one line and without effect on a terminal.
pub fn printable(text: &str) -> String {
    zkfast_config::error::legible(text).replace(char::is_control, " ")
}

/// Escapes control characters, backslashes and double quotes with a backslash, so that the text is one line
/// without effect on a terminal.
pub fn escaped(text: &str) -> Cow<'_, str> {
    let is_special = |letter: char| letter.is_control() || matches!(letter, '\\' | '"');
    // A dump calls this for each path. Unlike an iterator, this loop is also fast at a low optimization
    // level.
    let mut rest = text.as_bytes();
    while let [b' ' | b'!' | b'#'..=b'[' | b']'..=b'~', later @ ..] = rest {
        rest = later;
    }
    if rest.is_empty() || !text.contains(is_special) {
        return text.into();
    }
    text.chars()
        .map(|letter| if is_special(letter) { letter.escape_default().to_string() } else { letter.into() })
        .collect()
}

/// An ACL in the syntax of the shell's `setAcl`.
pub fn acl_text(acl: &[Acl<'_>]) -> String {
    let entry = |acl: &Acl<'_>| {
        format!("{}:{}:{}", escaped(&acl.id.scheme), escaped(&acl.id.id), acl.perms.letters())
    };
    acl.iter().map(entry).collect::<Vec<_>>().join(",")
}

/// Text as one word for a shell.
pub fn shell_word(text: &str) -> String {
    if text.contains(char::is_control) {
        return format!("$'{}'", text.as_bytes().escape_ascii());
    }
    let is_plain = text.chars().all(|letter| letter.is_alphanumeric() || "/._-:".contains(letter));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// A path for a printed command that works in any directory.
pub fn absolute_word(path: &Path) -> String {
    shell_word(&std::path::absolute(path).unwrap_or(path.to_owned()).to_string_lossy())
}
