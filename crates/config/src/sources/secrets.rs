//! Redaction of secret settings in the log and in HTTP responses.
//!
//! A list of the secret keys is not enough, because misspelt keys are the ones that get logged. So the value
//! of an unknown key is shown only if the key resembles a known key without a secret.

use crate::keys;
use std::borrow::Cow;

/// `value`, unless it may be a password or its digest.
pub fn without_secret<'a>(key: &str, value: &'a str) -> &'a str {
    let is_secret =
        names_secret(key) || keys::in_file(key).is_none() && keys::likely_meant(key).is_none_or(names_secret);
    if is_secret && !["", "true", "false"].contains(&value) { "***" } else { value }
}

/// `key`, without the password that has become a part of it because `=` is missing.
pub fn key_without_secret(key: &str) -> Cow<'_, str> {
    let name = key.to_ascii_lowercase();
    let end = ["password", "superdigest"].iter().find_map(|word| Some(name.find(word)? + word.len()));
    match end {
        Some(end) if !["", "path"].contains(&&name[end..]) => format!("{}***", &key[..end]).into(),
        _ => key.into(),
    }
}

fn names_secret(key: &str) -> bool {
    let name = key.to_ascii_lowercase();
    ["pass", "pwd", "secret", "superdigest"].iter().any(|word| name.contains(word)) && !key.ends_with("Path")
}
