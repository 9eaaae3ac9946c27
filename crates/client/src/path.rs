//! Paths of znodes, as a client checks and combines them.

use crate::error::ClientError;

/// Checks a path as Apache's Java client does (`PathUtils.validatePath`). Fails with
/// [`ClientError::InvalidPath`], whose positions count UTF-16 units.
pub fn validate(path: &str) -> Result<(), ClientError> {
    let invalid = |text: &str| Err(ClientError::InvalidPath(text.to_owned()));
    match path {
        "" => return invalid("Path length must be > 0"),
        "/" => return Ok(()),
        _ if !path.starts_with('/') => return invalid("Path must start with / character"),
        _ if path.ends_with('/') => return invalid("Path must not end with / character"),
        _ => {}
    }
    // Most paths are printable ASCII, and no name in them is empty or begins with a dot.
    let is_plain = |[before, byte]: &[u8; 2]| {
        matches!(byte, b' '..=b'~') & !((*before == b'/') & matches!(byte, b'/' | b'.'))
    };
    if path.as_bytes().array_windows().fold(true, |all, pair| all & is_plain(pair)) {
        return Ok(());
    }
    let mut position = 1;
    for name in path[1..].split('/') {
        // Java forbids control characters, surrogates, the private use area and U+FFF0 to U+FFFF.
        let mut units = name.encode_utf16().enumerate();
        let forbidden =
            units.find(|(_, unit)| matches!(unit, 0..=0x1f | 0x7f..=0x9f | 0xd800..=0xf8ff | 0xfff0..));
        let (reason, offset) = match (name, forbidden) {
            ("", _) => ("empty node name specified", 0),
            ("." | "..", _) => ("relative paths not allowed", name.len() - 1),
            (_, Some((offset, 0))) => ("null character not allowed", offset),
            (_, Some((offset, _))) => ("invalid character", offset),
            (_, None) => {
                position += name.encode_utf16().count() + 1;
                continue;
            }
        };
        return invalid(&format!("Invalid path string \"{path}\" caused by {reason} @{}", position + offset));
    }
    Ok(())
}

/// The path of the child `name` of `parent`.
pub fn child(parent: &str, name: &str) -> String {
    [parent.strip_suffix('/').unwrap_or(parent), "/", name].concat()
}

/// The parent and the last name of a path; `None` for the root.
pub fn split(path: &str) -> Option<(&str, &str)> {
    let slash = path.bytes().rposition(|byte| byte == b'/').filter(|_| path != "/")?;
    Some((&path[..slash.max(1)], &path[slash + 1..]))
}

/// Prepends `root` to the absolute path `path`.
pub fn under(root: &str, path: &str) -> String {
    match (root, path) {
        ("/", path) | (path, "/") => path.to_owned(),
        _ => [root, path].concat(),
    }
}

/// The inverse of [`under`]; `None` if `path` is not in the subtree of `root`.
pub fn relative<'a>(root: &str, path: &'a str) -> Option<&'a str> {
    match path.strip_prefix(root)? {
        _ if root == "/" => Some(path),
        "" => Some("/"),
        rest => rest.starts_with('/').then_some(rest),
    }
}
