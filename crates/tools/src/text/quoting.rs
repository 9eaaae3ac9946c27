//! Quotes users' text for the commands that the tools print or run.

use std::path::Path;

/// Text as one word for a shell.
pub(crate) fn shell_word(text: &str) -> String {
    if text.contains(char::is_control) {
        return format!("$'{}'", text.as_bytes().escape_ascii());
    }
    let is_plain = text.chars().all(|letter| letter.is_alphanumeric() || "/._-:".contains(letter));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// A path for a printed command that works in any directory.
pub(crate) fn absolute_word(path: &Path) -> String {
    shell_word(&std::path::absolute(path).unwrap_or(path.to_owned()).to_string_lossy())
}
