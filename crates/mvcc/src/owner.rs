//! The meaning of a znode's stored owner: a session, a container or a TTL.

use zkfast_wire::SessionId;

/// Owner of a container in [`zkfast_wire::StatPersisted`]: Java's `CONTAINER_EPHEMERAL_OWNER` (T17).
pub const CONTAINER_OWNER: i64 = i64::MIN;
/// The longest time to live, in milliseconds: 40 bits (T18).
pub const TTL_MS_MAX: i64 = (1 << 40) - 1;
/// An extended owner has 0xff in its top byte, and then 16 bits for its type, which is 0 for a TTL.
const EXTENDED_MASK: i64 = 0xff_u64.wrapping_shl(56) as i64;
const EXTENDED_TYPE_MASK: i64 = 0x00ff_ff00_0000_0000;

/// The kind of a node by its stored owner (Java's `EphemeralType`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Owner {
    /// An ordinary, persistent node.
    Nobody,
    /// An ephemeral of this session.
    Session(SessionId),
    /// A container: may be deleted once it has no children left.
    Container,
    /// A TTL node: may be deleted when it has no children and was not set for this many milliseconds.
    Ttl(i64),
}

impl Owner {
    /// Decodes the stored form. Without extended types, an owner that begins with 0xff is a session, as in
    /// Java.
    #[inline]
    pub fn decode(stored: i64, extended_types: bool) -> Self {
        if extended_types && stored & EXTENDED_MASK == EXTENDED_MASK && stored & EXTENDED_TYPE_MASK == 0 {
            return Self::Ttl(stored & TTL_MS_MAX);
        }
        match stored {
            0 => Self::Nobody,
            CONTAINER_OWNER => Self::Container,
            session => Self::Session(SessionId(session)),
        }
    }

    /// The stored form.
    #[inline]
    pub fn encode(self) -> i64 {
        match self {
            Self::Nobody => 0,
            Self::Session(session) => session.0,
            Self::Container => CONTAINER_OWNER,
            Self::Ttl(ttl_ms) => EXTENDED_MASK | (ttl_ms & TTL_MS_MAX),
        }
    }

    /// The value that clients see as `ephemeralOwner` (T16).
    #[inline]
    pub fn visible(self) -> SessionId {
        match self {
            Self::Session(session) => session,
            Self::Nobody | Self::Container | Self::Ttl(_) => SessionId(0),
        }
    }
}
