//! The packets in which servers log in with each other by SASL (row A27; `QuorumAuthPacket`).
//!
//! On the quorum port they come first, and on the election port after the greeting. The server that dialed
//! sends the first packet.

use crate::jute::{self, DecodeError, Decoder, Reason};
use bytes::BufMut;

/// The state of a login. The server that dialed always sends `InProgress`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LoginStatus {
    /// The token needs a response.
    InProgress = 0,
    /// The server that dialed is authenticated.
    Success = 1,
    /// Authentication failed, and the connection is closed.
    Failure = -1,
}

/// One step of a login.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LoginPacket<'a> {
    /// The state of the login.
    pub status: LoginStatus,
    /// The SASL token. Java's null is read as empty.
    pub token: &'a [u8],
}

impl<'a> LoginPacket<'a> {
    /// The first bytes of each login packet. No vote and no learner's packet begins with them.
    pub const MAGIC: [u8; 8] = [0x5f, 0x24, 0x35, 0x01, 0x35, 0x01, 0xed, 0xcc];

    /// Bytes in front of the token.
    pub const HEAD_BYTES: usize = 16;

    /// Bytes of the longest token: a ticket of Active Directory, with all the groups of its owner.
    pub const TOKEN_BYTES_MAX: usize = 64 << 10;

    /// Appends the packet to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_slice(&Self::MAGIC);
        out.put_i32(self.status as i32);
        jute::put_buffer(out, Some(self.token));
    }

    /// The packet with which `bytes` begin, and its length; `None` while it is incomplete.
    ///
    /// # Errors
    /// A wrong magic number, an unknown status, or a token longer than [`Self::TOKEN_BYTES_MAX`].
    pub fn decode(bytes: &'a [u8]) -> Result<Option<(Self, usize)>, DecodeError> {
        if bytes.len() < Self::HEAD_BYTES {
            return Ok(None);
        }
        let mut decoder = Decoder::new(bytes);
        let magic = decoder.i64("QuorumAuthPacket.magic")?;
        if magic.to_be_bytes() != Self::MAGIC {
            return Err(Decoder::new(bytes).error("QuorumAuthPacket.magic", Reason::Value(magic)));
        }
        let status = match decoder.i32("QuorumAuthPacket.status")? {
            0 => LoginStatus::InProgress,
            1 => LoginStatus::Success,
            -1 => LoginStatus::Failure,
            other => return Err(decoder.error("QuorumAuthPacket.status", Reason::Value(other.into()))),
        };
        let length = decoder.i32("QuorumAuthPacket.token")?;
        let end = match usize::try_from(length) {
            Ok(token_bytes @ ..=Self::TOKEN_BYTES_MAX) => Self::HEAD_BYTES + token_bytes,
            Err(_) if length == -1 => Self::HEAD_BYTES,
            _ => return Err(decoder.error("QuorumAuthPacket.token", Reason::Length(length))),
        };
        Ok(bytes.get(Self::HEAD_BYTES..end).map(|token| (Self { status, token }, end)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(status: LoginStatus, token: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        LoginPacket { status, token }.encode(&mut bytes);
        bytes
    }

    /// A27: the first packet that Apache 3.9.3 sends, and its success packet with a null token.
    #[test]
    fn packets_are_those_of_apache() {
        assert_eq!(
            encoded(LoginStatus::InProgress, b""),
            0x5f243501_3501edcc_00000000_00000000_u128.to_be_bytes()
        );
        let success = 0x5f243501_3501edcc_00000001_ffffffff_u128.to_be_bytes();
        let expected = LoginPacket { status: LoginStatus::Success, token: b"" };
        assert_eq!(LoginPacket::decode(&success).unwrap(), Some((expected, 16)));
    }

    /// Danger: a peer that reaches the port crashes the server, or makes it buffer gigabytes.
    #[test]
    fn a_million_inputs_neither_panic_nor_ask_for_more_than_the_bound() {
        // Knuth's generator of MMIX, with the seed 27.
        let mut state = 27_u64;
        let mut below = |bound: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as usize % bound
        };
        let mut longest = vec![0; LoginPacket::HEAD_BYTES + LoginPacket::TOKEN_BYTES_MAX];
        let (mut whole, mut short, mut refused) = (0, 0, 0);
        for round in 0..1_000_000 {
            let mut bytes: Vec<u8> = (0..below(32)).map(|_| below(256) as u8).collect();
            if round % 4 > 0 {
                let status = [LoginStatus::InProgress, LoginStatus::Success, LoginStatus::Failure][below(3)];
                bytes = encoded(status, &bytes);
                let at = below(bytes.len());
                match below(4) {
                    0 => bytes[at] = below(256) as u8,
                    1 => bytes[at] ^= 1 << below(8),
                    2 => bytes.insert(at, below(256) as u8),
                    _ => bytes.truncate(at),
                }
            }
            match LoginPacket::decode(&bytes) {
                Ok(Some((packet, taken))) => {
                    whole += 1;
                    assert_eq!(encoded(packet.status, packet.token), bytes[..taken], "round {round}");
                }
                Ok(None) => {
                    short += 1;
                    longest[..bytes.len()].copy_from_slice(&bytes);
                    assert!(!matches!(LoginPacket::decode(&longest), Ok(None)), "round {round}");
                }
                Err(_) => refused += 1,
            }
        }
        assert!([whole, short, refused].iter().all(|count| *count > 100_000), "{whole}, {short}, {refused}");
    }
}
