//! The thread that verifies a client core's Kerberos tokens. The library reads the keytab and writes its replay cache for
//! each ticket, and a client core must not block on files.

use crate::runtime::{lanes::Doorbell, reply_address::ConnectionId};
use std::{
    io,
    sync::mpsc::{Receiver, SyncSender, sync_channel},
};
use zkfast_sasl::{Accepting, LoginStep, Refusal, TOKEN_BYTES_MAX};
use zkfast_wire::Xid;

/// The most tokens that wait for one thread: less than a second of its work, and at most 64 MiB.
const WAITING_MAX: usize = 1024;

/// The result of verifying a token, which may be a refusal.
pub(crate) struct VerifiedToken {
    pub(crate) connection: ConnectionId,
    pub(crate) xid: Xid,
    pub(crate) login: Box<Accepting>,
    pub(crate) step: Result<LoginStep, Refusal>,
}

/// The client core's end of the thread's two queues. Dropping it ends the thread.
pub(crate) struct KerberosWorker {
    tokens: SyncSender<(ConnectionId, Xid, Box<Accepting>, Vec<u8>)>,
    verified: Receiver<VerifiedToken>,
}

impl KerberosWorker {
    /// Starts the thread for client core `index`. The thread wakes the core through `doorbell` after each
    /// token.
    pub(crate) fn start(index: u16, doorbell: Doorbell) -> io::Result<Self> {
        let ((tokens, waiting), (answers, verified)) = (sync_channel(WAITING_MAX), sync_channel(WAITING_MAX));
        let kerberos = Self { tokens, verified };
        std::thread::Builder::new().name(format!("kerberos-{index}")).spawn(move || {
            for (connection, xid, mut login, token) in waiting {
                let step = login.step(&token);
                if answers.send(VerifiedToken { connection, xid, login, step }).is_err() {
                    return;
                }
                doorbell.ring_always();
            }
        })?;
        Ok(kerberos)
    }

    /// Queues a token. Returns false if the queue is full. An oversized token is truncated to a length that is still
    /// rejected.
    pub(crate) fn submit(
        &self,
        connection: ConnectionId,
        xid: Xid,
        login: Box<Accepting>,
        token: &[u8],
    ) -> bool {
        let token = token[..token.len().min(TOKEN_BYTES_MAX + 1)].to_vec();
        self.tokens.try_send((connection, xid, login, token)).is_ok()
    }

    pub(crate) fn take(&self) -> Option<VerifiedToken> {
        self.verified.try_recv().ok()
    }
}
