//! Validates the name of a certificate's subject as Java's `X500Principal` does. An ACL with an invalid name
//! is refused (A9).

/// The attribute types that have a keyword (`AVAKeyword` of Java 17). Others are written as object
/// identifiers.
const KEYWORDS: [&str; 21] = [
    "CN",
    "C",
    "L",
    "S",
    "ST",
    "O",
    "OU",
    "T",
    "IP",
    "STREET",
    "DC",
    "DNQUALIFIER",
    "DNQ",
    "SURNAME",
    "GIVENNAME",
    "INITIALS",
    "GENERATION",
    "EMAIL",
    "EMAILADDRESS",
    "UID",
    "SERIALNUMBER",
];

/// Whether `text` is a distinguished name: empty, or pairs such as `CN=kafka` separated by `,`, `;` or `+`.
pub(crate) fn is_name(text: &str) -> bool {
    text.is_empty() || parts(text).is_some_and(|parts| parts.into_iter().all(is_pair))
}

/// Splits at each separator that is neither quoted nor escaped. `None` if a quote or an escape is left open.
fn parts(text: &str) -> Option<Vec<&str>> {
    let (mut parts, mut start, mut is_quoted, mut is_escaped) = (Vec::new(), 0, false, false);
    for (at, char) in text.char_indices() {
        match char {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '"' => is_quoted = !is_quoted,
            ',' | ';' | '+' if !is_quoted => {
                parts.push(&text[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }
    parts.push(&text[start..]);
    (!is_quoted && !is_escaped).then_some(parts)
}

fn is_pair(pair: &str) -> bool {
    let Some((keyword, value)) = pair.split_once('=') else { return false };
    let keyword = keyword.trim().to_ascii_uppercase();
    let value = value.trim();
    let is_value = match value.strip_prefix('#') {
        Some(digits) => is_der_element(digits),
        None if value.starts_with('"') => true,
        None => !has_unescaped_special(value),
    };
    is_value
        && (KEYWORDS.contains(&keyword.as_str())
            || is_object_identifier(keyword.strip_prefix("OID.").unwrap_or(&keyword)))
}

/// Accepts dotted numbers such as `2.5.4.3`.
fn is_object_identifier(text: &str) -> bool {
    let mut arcs = text.split('.').map(str::parse::<u128>);
    arcs.next().is_some_and(|first| first.is_ok_and(|first| first <= 2))
        && text.contains('.')
        && arcs.all(|arc| arc.is_ok())
}

/// Whether the value has a `<`, `>` or `"` without a backslash.
fn has_unescaped_special(value: &str) -> bool {
    let mut is_escaped = false;
    value.chars().any(|char| {
        let was_escaped = is_escaped;
        is_escaped = char == '\\' && !was_escaped;
        !was_escaped && matches!(char, '<' | '>' | '"')
    })
}

/// Whether these hexadecimal digits are a DER element. Its length is checked only in the one-byte form.
fn is_der_element(digits: &str) -> bool {
    let byte = |at: usize| digits.get(at..at + 2).and_then(|byte| u8::from_str_radix(byte, 16).ok());
    let length = digits.len() / 2;
    digits.len().is_multiple_of(2)
        && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
        && byte(2).is_some_and(|stated| stated >= 0x80 || usize::from(stated) + 2 == length)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A9: the expected results are those of `new X500Principal(name)` in Java 17.
    #[test]
    fn names_are_those_that_java_takes() {
        for name in [
            "",
            "CN=kafka",
            "cn=kafka, O=Example Ltd.,C=DE",
            "CN=a+OU=b;C=DE",
            "CN=Smith\\, John,O=\"A, B\"",
            "1.2.840.113549.1.9.1=#160161,CN=a",
            "OID.2.5.4.3=a",
            "CN=",
            "EMAILADDRESS=a@b",
            "CN=a=b",
            "CN = a ",
        ] {
            assert!(is_name(name), "{name}");
        }
        for name in [
            "kafka",
            "CN",
            "XY=a",
            "CN=a,",
            "CN=a,,C=DE",
            "CN=\"a",
            "CN=a\\",
            "1=a",
            "5.1=a",
            "OID=a",
            "CN=#1",
            "CN=#12",
            "CN=#zz",
            "=a",
            " ",
            "CN=a<b",
            "CN=a\"b",
        ] {
            assert!(!is_name(name), "{name}");
        }
    }
}
