//! The client's side of one SASL login, in terms of ZooKeeper's replies.

use crate::error::ConnectionError;
use zkfast_sasl::{Initiating, Initiator};
use zkfast_wire::{Decoder, ErrorCode};

/// A login in progress.
#[derive(Debug)]
pub struct SaslLogin(Box<Initiating>);

impl SaslLogin {
    /// Starts a login and returns its first token. `service` is the server's Kerberos principal; with Kerberos this call may wait
    /// for the KDC.
    ///
    /// # Errors
    /// [`ConnectionError::AuthFailed`] if no ticket can be obtained.
    pub fn begin(initiator: &Initiator, service: &str) -> Result<(Self, Vec<u8>), ConnectionError> {
        let (login, token) = initiator.begin(service).map_err(failed)?;
        Ok((Self(Box::new(login)), token))
    }

    /// Handles the code and body of the server's reply. Returns the next token, or `None` once both ends are
    /// authenticated.
    ///
    /// # Errors
    /// [`ConnectionError::AuthFailed`] if either end rejects the other.
    pub fn step(&mut self, code: ErrorCode, body: &[u8]) -> Result<Option<Vec<u8>>, ConnectionError> {
        if !code.is_ok() {
            return Err(failed(format!("the server refuses it ({code}); its log says why")));
        }
        let token = Decoder::new(body).buffer("SetSASLResponse.token")?;
        if token.is_none() && !self.0.is_complete() {
            return Err(failed("the server has no SASL, or lets a failed login pass"));
        }
        self.0.step(token.unwrap_or_default()).map_err(failed)
    }
}

fn failed(reason: impl ToString) -> ConnectionError {
    ConnectionError::AuthFailed(reason.to_string())
}
