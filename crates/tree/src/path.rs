//! Znode paths: validation, parent paths and the format of sequence numbers (rows T1, T6-T8).
//!
//! Pure functions over text; they know no tree.

/// The root as clients write it. In files and digests it is the empty string (P22, P33).
pub(crate) const ROOT: &str = "/";
/// Parent of everything that the server keeps for itself.
pub const ZOOKEEPER: &str = "/zookeeper";
/// Parent of the quota nodes (T39).
pub(crate) const QUOTA: &str = "/zookeeper/quota";
/// The membership (T44).
pub const CONFIG: &str = "/zookeeper/config";

/// Bytes of a sequence number. A negative one of ten digits takes one more.
pub(crate) const SEQUENCE_BYTES: usize = 10;

/// Whether `path` is a full, valid path of a znode (T1, Java's `PathUtils.validatePath`).
pub(crate) fn is_valid(path: &str) -> bool {
    let bytes = path.as_bytes();
    match bytes {
        [] => return false,
        [b'/'] => return true,
        [b'/', .., b'/'] => return false,
        [b'/', ..] => {}
        _ => return false,
    }
    // Both scans use `fold` without an early exit, so that the compiler can vectorize them.
    let is_rare = |byte: u8| !(0x20..0x7f).contains(&byte);
    if bytes.iter().fold(false, |any, &byte| any | is_rare(byte)) && !path.chars().all(is_valid_character) {
        return false;
    }
    // An element that is empty, "." or ".." begins with "//" or "/.". Only such rare paths are split.
    let pairs = bytes.iter().zip(&bytes[1..]);
    let suspicious = pairs.fold(false, |found, (&first, &second)| {
        found | ((first == b'/') & ((second == b'/') | (second == b'.')))
    });
    !suspicious || path[1..].split('/').all(|name| !matches!(name, "" | "." | ".."))
}

/// T1's forbidden characters. Java looks at UTF-16 units, where each supplementary character is two surrogates.
fn is_valid_character(character: char) -> bool {
    !matches!(
        character,
        '\0'..='\u{1f}' | '\u{7f}'..='\u{9f}' | '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..='\u{10ffff}'
    )
}

/// The text before the last slash, which Java takes for the parent (T8), or `/` if that text is empty. `None`
/// if the path has no slash, or contains a NUL.
pub fn parent(path: &str) -> Option<&str> {
    let slash = last_slash(path)?;
    if path.as_bytes().iter().fold(false, |found, &byte| found | (byte == 0)) {
        return None;
    }
    Some(if slash == 0 { ROOT } else { &path[..slash] })
}

/// The index of the last slash. Names are short, so a plain loop is faster than `rfind`.
fn last_slash(path: &str) -> Option<usize> {
    path.as_bytes().iter().rposition(|&byte| byte == b'/')
}

/// Whether `path` may not be deleted (T3).
pub(crate) fn is_protected(path: &str) -> bool {
    matches!(path, ROOT | ZOOKEEPER | QUOTA | CONFIG)
}

/// Appends the sequence number that follows from the parent's raw cversion: Java's `%010d`, sign inside the width
/// (T6, T7).
pub(crate) fn push_sequence(path: &mut String, parent_cversion: i32) {
    let mut digits = [b'0'; SEQUENCE_BYTES];
    let mut rest = parent_cversion.unsigned_abs();
    for digit in digits.iter_mut().rev() {
        *digit += (rest % 10) as u8;
        rest /= 10;
    }
    let is_negative = parent_cversion < 0;
    if is_negative {
        path.push('-');
    }
    let digits = &digits[usize::from(is_negative && digits[0] == b'0')..];
    path.push_str(str::from_utf8(digits).expect("digits"));
}

/// Every proper ancestor of `path`, nearest first, ending with the root; none for the root itself.
pub(crate) fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    let first = if path == ROOT { None } else { parent(path) };
    // Not `parent`, which would search all of the path for a NUL again at each level.
    std::iter::successors(first, |&this| {
        last_slash(this).filter(|_| this != ROOT).map(|slash| &this[..slash.max(1)])
    })
}

#[cfg(not(loom))]
#[cfg(test)]
mod tests {
    use super::*;

    /// T1. Danger: a path that one replica accepts and another refuses makes the replicas differ.
    #[test]
    fn path_validation_matches_java() {
        for valid in ["/", "/a", "/a/b", "/a.b/..c/d..", "/...", "/a b", "/\u{a0}", "/\u{fff}", "/日本"] {
            assert!(is_valid(valid), "{valid:?}");
        }
        for invalid in [
            "",
            "a",
            "a/b",
            "/a/",
            "//",
            "/a//b",
            "/.",
            "/..",
            "/a/./b",
            "/a/../b",
            "/a/..",
            "/\0",
            "/a\u{1}",
            "/a\u{1f}",
            "/a\u{7f}",
            "/\u{9f}",
            "/\u{e000}",
            "/\u{f8ff}",
            "/\u{fff0}",
            "/\u{ffff}",
            "/\u{1f600}",
            "/\u{fffd}",
        ] {
            assert!(!is_valid(invalid), "{invalid:?}");
        }
    }

    #[test]
    fn the_parent_is_the_text_before_the_last_slash() {
        for (path, expected) in [
            ("/", Some("/")),
            ("/a", Some("/")),
            ("/a/b", Some("/a")),
            ("/a/", Some("/a")),
            ("/a//b", Some("/a/")),
            ("a/b", Some("a")),
            ("a", None),
            ("", None),
            ("/a/\0", None),
        ] {
            assert_eq!(parent(path), expected, "{path:?}");
        }
        assert_eq!(ancestors("/a/b/c").collect::<Vec<_>>(), ["/a/b", "/a", "/"]);
        assert_eq!(ancestors("/").count(), 0);
    }

    /// T6, T7: expected values printed by Java's String.format("%010d").
    #[test]
    fn sequence_numbers_overflow_as_in_java() {
        for (cversion, expected) in [
            (0, "0000000000"),
            (5, "0000000005"),
            (i32::MAX, "2147483647"),
            (i32::MIN, "-2147483648"),
            (i32::MIN + 1, "-2147483647"),
            (-1, "-000000001"),
        ] {
            let mut path = String::new();
            push_sequence(&mut path, cversion);
            assert_eq!(path, expected);
        }
    }
}
