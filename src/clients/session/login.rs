//! SASL authentication of clients (rows A7, A18, A20, A21).
//!
//! DIGEST-MD5 takes microseconds and runs on the core. Kerberos tokens go to a worker thread (`kerberos`). The connection's
//! input is paused meanwhile, so the request after a login has the new identity.

use super::{
    auth::{ClientAuthenticator, OVERTAKING_ZXID},
    kerberos::VerifiedToken,
};
use crate::clients::{
    connection::{Connection, LoginStage, close::Disconnect},
    context::intake,
};
use std::borrow::Cow;
use zkfast_sasl::{LoginStep, Refusal};
use zkfast_wire::{Decoder, ErrorCode, Id, OpCode, Request, Xid, jute};

impl ClientAuthenticator<'_> {
    /// Verifies the token of a SASL packet. Returns the result if it is available at once.
    ///
    /// A21: without a SASL configuration, a token is answered with a null token, and the client continues
    /// unauthenticated. A packet without a token closes the connection, as with Apache.
    pub(crate) fn verify_token(
        &mut self,
        connection: &mut Connection,
        xid: Xid,
        body: &[u8],
    ) -> Option<VerifiedToken> {
        let Ok(Request::Sasl(Some(token))) = Request::decode(OpCode::Sasl, &mut Decoder::new(body)) else {
            self.context.close(connection, Disconnect::Malformed { problem: &"a SASL packet has no token" });
            return None;
        };
        let Some(logins) = &self.context.config.access.logins else {
            self.reply_token(connection, xid, ErrorCode::OK, None);
            return None;
        };
        let mut login = match std::mem::replace(&mut connection.login, LoginStage::Verifying) {
            LoginStage::Untried => Box::new(logins.acceptor.begin()),
            LoginStage::Begun(login) => login,
            LoginStage::Verifying => unreachable!("nothing is taken in meanwhile"),
        };
        let Some(kerberos) = self.kerberos else {
            let step = login.step(token);
            return Some(VerifiedToken { connection: connection.id, xid, login, step });
        };
        if !kerberos.submit(connection.id, xid, login, token) {
            // Close without an error reply, because a client does not retry after one.
            self.context.close(connection, Disconnect::KerberosBusy);
        }
        None
    }

    /// Replies to a verified token. Returns whether the connection has gained an identity.
    pub(crate) fn answer_token(
        &mut self,
        connection: &mut Connection,
        VerifiedToken { xid, login, step, .. }: VerifiedToken,
    ) -> bool {
        // A finished login is kept and rejects further tokens, so a connection has one attempt.
        connection.login = LoginStage::Begun(login);
        match step {
            Ok(LoginStep::Challenge(token)) => self.reply_token(connection, xid, ErrorCode::OK, Some(&token)),
            Ok(LoginStep::Proven { token, name }) => {
                let logins = self.context.config.access.logins.as_ref().expect("they have begun this one");
                let identity = logins.naming.identity(&name);
                log::info!(
                    "Successfully authenticated client: authenticationID={};  authorizationID={}. It is {}.",
                    name.escape_debug(),
                    identity.escape_debug(),
                    connection.name()
                );
                let super_id = logins.super_users.contains(&identity).then_some(Id::new("super", ""));
                let own = Id { scheme: Cow::Borrowed("sasl"), id: Cow::Owned(identity) };
                connection.add_identities([own].into_iter().chain(super_id));
                self.reply_token(connection, xid, ErrorCode::OK, token.as_deref());
                return true;
            }
            Err(refusal) => self.refuse_login(connection, xid, &refusal),
        }
        false
    }

    fn refuse_login(&mut self, connection: &mut Connection, xid: Xid, refusal: &Refusal) {
        let may_stay = self.context.config.access.logins.as_ref().is_some_and(|logins| logins.allows_failed);
        let code = match (self.context.config.protection.enforces("sasl"), may_stay) {
            (true, _) => ErrorCode::SESSION_CLOSED_REQUIRE_AUTH,
            (false, false) => ErrorCode::AUTH_FAILED,
            (false, true) => ErrorCode::OK,
        };
        self.reply_token(connection, xid, code, None);
        if code == ErrorCode::OK {
            self.context.counters.auth_failed.increment();
            log::warn!("Client {} failed to SASL authenticate: {refusal}.", connection.name());
        } else {
            let reason = Disconnect::SaslFailed { cause: refusal };
            intake::close_after_flush(self.context, self.load, connection, reason);
        }
    }

    fn reply_token(&mut self, connection: &mut Connection, xid: Xid, code: ErrorCode, token: Option<&[u8]>) {
        self.replies.reply(connection, OVERTAKING_ZXID, xid, code, |out| jute::put_buffer(out, token));
    }
}
