//! Types shared by both mechanisms, on the client and the server.

/// The longest token. Active Directory's tickets, which list a user's groups, have up to 65,535 bytes (`MaxTokenSize`).
pub const TOKEN_BYTES_MAX: usize = 64 << 10;

/// The service that a login is for. DIGEST-MD5 signs it, so a response for one port is invalid at another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Audience {
    pub(crate) realm: &'static str,
    pub(crate) uri: &'static str,
}

impl Audience {
    /// The client port (`ZooKeeperSaslServer`).
    pub const CLIENTS: Self = Self { realm: "zk-sasl-md5", uri: "zookeeper/zk-sasl-md5" };
    /// The ports between servers (`QuorumAuth`).
    pub const QUORUM: Self = Self { realm: "zk-quorum-sasl-md5", uri: "zookeeper-quorum/zk-quorum-sasl-md5" };
}

/// The server's result for one token.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LoginStep {
    /// A token to send to the client, which must respond.
    Challenge(Vec<u8>),
    /// The login has succeeded.
    Proven {
        /// The last token for the other end, if the mechanism has one.
        token: Option<Vec<u8>>,
        /// The user name or full principal. Never the authorization id that the client merely requested (CVE-2023-44981).
        name: String,
    },
}

/// Why a login failed: one line for the log, without secrets.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Refusal(String);

impl Refusal {
    /// Reasons may quote untrusted input, so they are truncated and kept to one line.
    pub(crate) fn new(reason: impl AsRef<str>) -> Self {
        const CHARS_MAX: usize = 400;
        let letters = reason.as_ref().chars().take(CHARS_MAX);
        Self(letters.map(|letter| if letter.is_control() { ' ' } else { letter }).collect())
    }

    /// The refusal of a token that arrives after the login has succeeded or failed.
    pub(crate) fn finished() -> Self {
        Self::new("the login is over")
    }
}

/// Why a section of a JAAS file cannot be used for logins.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{what}. {fix}")]
pub struct UnfitSection {
    /// The problem, with the section's name.
    pub what: String,
    /// A suggested fix for the operator.
    pub fix: &'static str,
}
