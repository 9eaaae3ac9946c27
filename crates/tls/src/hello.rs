//! Chooses the group of the key exchange from a ClientHello.
//!
//! rustls ranks P-384 above X25519, whatever the provider's order, and does not look at the client's key
//! shares. Java sends shares for X25519 and P-256, so it would have to send a second ClientHello, for a
//! slower group. rustls is therefore configured with the one group that is chosen here. It still validates
//! the whole message.

use crate::{fields::FieldReader, provider};
use rustls::NamedGroup;
use std::task::Poll;

/// The content type of a handshake record, which is its first byte.
pub(crate) const HANDSHAKE: u8 = 0x16;

/// Bytes of a plaintext record's content (RFC 8446, 5.1). A longer ClientHello is not awaited.
const FRAGMENT_BYTES_MAX: usize = 16 << 10;

/// The types of the message and of its two extensions (RFC 8446, 4 and 4.2).
const CLIENT_HELLO: u8 = 1;
const SUPPORTED_GROUPS: &[u8] = &[0, 10];
const KEY_SHARE: &[u8] = &[0, 51];

/// Bytes of a ClientHello's version and random number.
const FIXED_BYTES: usize = 2 + 32;

/// The most records that a ClientHello may span. The limit bounds the work, because they are parsed again
/// whenever more bytes arrive.
const RECORDS_MAX: usize = 32;

/// The group for a connection that begins with `received`: the fastest with a key share, or else the fastest
/// that the client supports. `None` if the ClientHello is malformed, too long or has no supported group.
/// Pending while it is incomplete.
pub(crate) fn choose_group(received: &[u8]) -> Poll<Option<NamedGroup>> {
    let (mut records, mut message) = (FieldReader(received), Vec::new());
    for _ in 0..RECORDS_MAX {
        if records.0.first().is_some_and(|kind| *kind != HANDSHAKE) {
            break;
        }
        let Some(fragment) = records.take(3).and_then(|_| records.vector(2)) else {
            let is_too_long = received.len() > FRAGMENT_BYTES_MAX || has_impossible_length(&records);
            return if is_too_long { Poll::Ready(None) } else { Poll::Pending };
        };
        message.extend_from_slice(fragment.0);
        let [CLIENT_HELLO, rest @ ..] = &message[..] else { break };
        if let Some(body) = FieldReader(rest).vector(3) {
            return Poll::Ready(best_group(body));
        }
    }
    Poll::Ready(None)
}

/// Whether `rest` begins with the length of a record that is too long.
fn has_impossible_length(rest: &FieldReader<'_>) -> bool {
    matches!(rest.0, [high, low, ..] if usize::from(u16::from_be_bytes([*high, *low])) > FRAGMENT_BYTES_MAX)
}

fn best_group(mut hello: FieldReader<'_>) -> Option<NamedGroup> {
    hello.take(FIXED_BYTES)?;
    let (_session, _suites, _compressions) = (hello.vector(1)?, hello.vector(2)?, hello.vector(1)?);
    let mut extensions = hello.vector(2)?;
    let (mut supported, mut shared) = (Vec::new(), Vec::new());
    while let Some(kind) = extensions.take(2) {
        let mut content = extensions.vector(2)?;
        if kind == SUPPORTED_GROUPS {
            let mut groups = content.vector(2)?;
            supported.extend(std::iter::from_fn(|| next_group(&mut groups)));
        } else if kind == KEY_SHARE {
            let mut shares = content.vector(2)?;
            while let Some(group) = next_group(&mut shares) {
                shares.vector(2)?;
                shared.push(group);
            }
        }
    }
    let common =
        provider::groups().iter().map(|group| group.name()).filter(|group| supported.contains(group));
    common.min_by_key(|group| !shared.contains(group))
}

fn next_group(fields: &mut FieldReader<'_>) -> Option<NamedGroup> {
    Some(NamedGroup::from(fields.number(2)? as u16))
}

#[cfg(test)]
mod tests {
    use super::*;
    use NamedGroup::{X448, X25519, X25519MLKEM768, secp256r1, secp384r1, secp521r1};

    const JAVA: &[NamedGroup] = &[X25519, secp256r1, secp384r1, secp521r1, X448];

    fn vector(length_bytes: usize, content: &[u8]) -> Vec<u8> {
        [&content.len().to_be_bytes()[size_of::<usize>() - length_bytes..], content].concat()
    }

    /// A ClientHello in records of `record_bytes`.
    fn hello(supported: &[NamedGroup], shared: &[NamedGroup], record_bytes: usize) -> Vec<u8> {
        let list = |groups: &[NamedGroup], key: &[u8]| {
            let entry = |group: &NamedGroup| [&u16::from(*group).to_be_bytes(), key].concat();
            vector(2, &vector(2, &groups.iter().flat_map(entry).collect::<Vec<_>>()))
        };
        let (shares, groups) = (list(shared, &vector(2, &[7; 32])), list(supported, &[]));
        let extensions = vector(2, &[KEY_SHARE, &shares, SUPPORTED_GROUPS, &groups].concat());
        let body = [&[3; FIXED_BYTES][..], &[0], &[0, 2, 0x13, 1], &[1, 0], &extensions].concat();
        let message = [vec![CLIENT_HELLO], vector(3, &body)].concat();
        message
            .chunks(record_bytes)
            .flat_map(|part| [vec![HANDSHAKE, 3, 1], vector(2, part)].concat())
            .collect()
    }

    #[test]
    fn share_counts_before_speed() {
        for (supported, shared, expected) in [
            (JAVA, &[X25519, secp256r1][..], Some(X25519)),
            (JAVA, &[secp384r1, secp256r1], Some(secp256r1)),
            (JAVA, &[secp521r1], Some(secp521r1)),
            (JAVA, &[X448], Some(X25519)),
            // TLS 1.2 has no shares.
            (&[secp521r1, secp384r1, secp256r1], &[], Some(secp256r1)),
            (&[secp384r1], &[X25519], Some(secp384r1)),
            (&[X25519MLKEM768], &[X25519MLKEM768], None),
        ] {
            assert_eq!(choose_group(&hello(supported, shared, 999)), Poll::Ready(expected), "{shared:?}");
        }
    }

    /// Danger: a ClientHello that spans TCP segments or records gets the slow choice.
    #[test]
    fn incomplete_hello_is_awaited() {
        for record_bytes in [5, 50, 999] {
            let bytes = hello(JAVA, &[secp256r1], record_bytes);
            assert!((0..bytes.len()).all(|end| choose_group(&bytes[..end]).is_pending()));
            assert_eq!(choose_group(&bytes), Poll::Ready(Some(secp256r1)));
        }
    }

    /// Danger: bytes that can never become a ClientHello are buffered, and their sender gets no alert.
    #[test]
    fn malformed_hello_is_left_to_rustls() {
        let long = [vec![HANDSHAKE, 3, 1], vector(2, &[CLIENT_HELLO; 16 << 10])].concat().repeat(2);
        let tiny = hello(JAVA, JAVA, 1);
        for bytes in
            [&b"ruok"[..], &[22, 3, 1, 0xff, 0], &[22, 3, 1, 0, 0], &[22, 3, 1, 0, 1, 2], &long, &tiny]
        {
            assert_eq!(choose_group(bytes), Poll::Ready(None));
        }
    }
}
