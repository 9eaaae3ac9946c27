//! Why a command failed, in zkCli's words (`CliWrapperException`, `KeeperException`).

use crate::{error::ToolError, inherited_acl::InheritError};
use std::io;
use zkfast_client::{ClientError, ConnectionError};
use zkfast_wire::ErrorCode;

pub(super) type CommandResult = Result<(), CommandError>;

#[derive(Debug, thiserror::Error)]
pub(super) enum CommandError {
    /// Any other failure, with its complete message.
    #[error("{0}")]
    Invalid(String),
    /// The arguments do not fit the command.
    #[error("Wrong arguments")]
    Usage,
    /// The command would ignore an operand.
    #[error("Too many arguments.")]
    TooManyOperands,
    /// The command does not support this word.
    #[error("Unsupported argument: {0}")]
    UnexpectedWord(String),
    /// A request about this path failed. The path may be empty.
    #[error("{}", request_failure(.0, .1))]
    Request(ClientError, String),
    /// There is no such command. Holds the complete message.
    #[error("{0}")]
    Unknown(String),
    /// The command has failed, and has already printed the error.
    #[error("Failed")]
    Reported,
    /// The command has done a part of its work, and has warned of the rest.
    #[error("Incomplete")]
    Partial,
    /// Ctrl-C.
    #[error("Interrupted")]
    Interrupted,
    /// Standard output cannot be written. The shell ends.
    #[error("Cannot write the output: {0}")]
    Output(io::Error),
}

impl CommandError {
    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self::Invalid(message.into())
    }

    pub(super) fn unreadable(name: &str, error: &io::Error) -> Self {
        Self::Invalid(format!("Cannot read {name}: {error}"))
    }

    pub(super) fn refused(code: ErrorCode, path: &str) -> Self {
        Self::Request(ClientError::Refused(code), path.to_owned())
    }

    /// The server's code, if the server refused.
    pub(super) fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Request(error, _) => error.code(),
            _ => None,
        }
    }

    pub(super) fn exit_code(&self) -> u8 {
        match self {
            Self::Unknown(_) => 127,
            Self::Partial => crate::files::EXIT_CODE_WARNINGS,
            // As a shell reports SIGINT and SIGPIPE.
            Self::Interrupted => 130,
            Self::Output(error) if error.kind() == io::ErrorKind::BrokenPipe => 141,
            Self::Invalid(_)
            | Self::Usage
            | Self::TooManyOperands
            | Self::UnexpectedWord(_)
            | Self::Request(..)
            | Self::Reported
            | Self::Output(_) => 1,
        }
    }

    /// Whether no error message needs to be printed.
    pub(super) fn is_silent(&self) -> bool {
        matches!(self, Self::Reported | Self::Partial | Self::Interrupted) || self.exit_code() == 141
    }
}

impl From<ToolError> for CommandError {
    fn from(error: ToolError) -> Self {
        match error {
            ToolError::Failed(message) | ToolError::Usage(message) => Self::Invalid(message),
            ToolError::Output(error) => Self::Output(error),
        }
    }
}

impl From<InheritError> for CommandError {
    fn from(error: InheritError) -> Self {
        match error {
            InheritError::Request(error, path) => Self::Request(error, path),
            InheritError::Hidden(message) => Self::Invalid(message),
        }
    }
}

/// Names the path that a failed request was about.
pub(super) trait AtPath<T> {
    fn at(self, path: &str) -> Result<T, CommandError>;
}

impl<T> AtPath<T> for Result<T, ClientError> {
    fn at(self, path: &str) -> Result<T, CommandError> {
        self.map_err(|error| CommandError::Request(error, path.to_owned()))
    }
}

/// The message of Java's exception for a code.
pub(super) fn keeper_message(code: ErrorCode, path: &str) -> String {
    let name = match code {
        ErrorCode::SYSTEM_ERROR => "SystemError",
        ErrorCode::RUNTIME_INCONSISTENCY => "RuntimeInconsistency",
        ErrorCode::MARSHALLING_ERROR => "MarshallingError",
        ErrorCode::UNIMPLEMENTED => "Unimplemented",
        ErrorCode::NO_NODE => "NoNode",
        ErrorCode::NO_AUTH => "NoAuth",
        ErrorCode::BAD_VERSION => "BadVersion",
        ErrorCode::SESSION_EXPIRED => "Session expired",
        ErrorCode::INVALID_ACL => "InvalidACL",
        ErrorCode::AUTH_FAILED => "AuthFailed",
        ErrorCode::SESSION_MOVED => "Session moved",
        ErrorCode::EPHEMERAL_ON_LOCAL_SESSION => "Ephemeral node on local session",
        ErrorCode::NO_WATCHER => "No such watcher",
        ErrorCode::RECONFIG_DISABLED => "Reconfig is disabled",
        ErrorCode::SESSION_CLOSED_REQUIRE_AUTH => "Session closed because client failed to authenticate",
        ErrorCode::THROTTLED_OP => "Op throttled due to high load",
        other => return exception_text(&other.to_string(), path),
    };
    exception_text(name, path)
}

fn exception_text(name: &str, path: &str) -> String {
    format!("KeeperErrorCode = {name}{}{path}", if path.is_empty() { "" } else { " for " })
}

/// zkCli's message for an error code of the server.
fn refusal(code: ErrorCode, path: &str) -> String {
    let words = match code {
        ErrorCode::NO_NODE => "Node does not exist:",
        ErrorCode::NO_CHILDREN_FOR_EPHEMERALS => "Ephemerals cannot have children:",
        ErrorCode::NODE_EXISTS => "Node already exists:",
        ErrorCode::NOT_EMPTY => "Node not empty:",
        ErrorCode::NOT_READ_ONLY => "Not a read-only call:",
        ErrorCode::INVALID_ACL => "Acl is not valid :",
        ErrorCode::NO_AUTH => "Insufficient permission :",
        ErrorCode::BAD_ARGUMENTS => "Arguments are not valid :",
        ErrorCode::BAD_VERSION => "version No is not valid :",
        ErrorCode::QUOTA_EXCEEDED => "Quota has exceeded :",
        ErrorCode::RECONFIG_IN_PROGRESS => {
            return "Another reconfiguration is in progress -- concurrent reconfigs not supported (yet)"
                .to_owned();
        }
        ErrorCode::NEW_CONFIG_NO_QUORUM => {
            return "No quorum of new config is connected and up-to-date with the leader of last committed config - try \
                    invoking reconfiguration after new servers are connected and synced"
                .to_owned();
        }
        other => return keeper_message(other, path),
    };
    format!("{words} {path}")
}

/// The likely cause of a failure to connect. It spells options with two hyphens, which both the shell and
/// `zkfast undo` accept.
fn advice(attempts: &[(String, ConnectionError)]) -> &'static str {
    let is_up =
        |error: &&ConnectionError| !matches!(error, ConnectionError::Io(io::ErrorKind::ConnectionRefused, _));
    match attempts.iter().map(|(_, error)| error).find(is_up) {
        None => "Start the server, or name another with --server HOST:PORT.",
        Some(ConnectionError::NoSession(ErrorCode::NOT_READ_ONLY)) => {
            "A read-only server opens sessions only with localSessionsEnabled=true."
        }
        Some(ConnectionError::Io(io::ErrorKind::InvalidData, _)) => {
            "Check that this is the secure client port, and the stores in --client-configuration."
        }
        Some(ConnectionError::Closed | ConnectionError::Io(io::ErrorKind::ConnectionReset, _)) => {
            "The server has no quorum, has too many connections, or differs from this client in its use of TLS."
        }
        _ => "Check that --server names the client port, and whether that port speaks TLS.",
    }
}

fn request_failure(error: &ClientError, path: &str) -> String {
    let lost = exception_text("ConnectionLoss", path);
    match error {
        ClientError::Refused(code) => refusal(*code, path),
        ClientError::Connection(ConnectionError::SessionExpired) => refusal(ErrorCode::SESSION_EXPIRED, path),
        ClientError::Connection(cause @ ConnectionError::AuthFailed(_)) => {
            format!("{}\nzkfast: {cause}.", refusal(ErrorCode::AUTH_FAILED, path))
        }
        ClientError::Connection(cause) => format!(
            "{lost}\nzkfast: {cause}. A write may or may not have been applied; servers also close the connection on a \
             request larger than their jute.maxbuffer."
        ),
        ClientError::Unreachable(attempts) => format!("{lost}\nzkfast: {error}. {}", advice(attempts)),
        ClientError::NotConnected => "Not connected".to_owned(),
        other => other.to_string(),
    }
}
