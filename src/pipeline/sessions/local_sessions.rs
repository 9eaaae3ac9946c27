//! Local sessions, which exist on one server only (row S15; `UpgradeableSessionTracker`, ZOOKEEPER-1147).
//!
//! Opening or closing a local session needs no transaction. It cannot own ephemerals: creating one upgrades it to a
//! global session, if upgrades are enabled.

use crate::runtime::submission::Touched;
use std::collections::HashMap;
use zkfast_tree::session::ExpiryQueue;
use zkfast_wire::{Decoder, OpCode, Request, SessionId, keeper::KeeperRequest, not_a_write, system_write};

const EXPIRIES_PER_TICK_MAX: usize = 1024;

#[derive(Debug)]
pub(in crate::pipeline) struct LocalSessions {
    /// `localSessionsUpgradingEnabled`.
    pub(in crate::pipeline) upgrades: bool,
    tick_ms: u32,
    /// The timeout of each session, in milliseconds.
    sessions: HashMap<SessionId, i32>,
    expiry: ExpiryQueue,
    /// The time of the last check for expired sessions, in milliseconds of the server's clock.
    checked_ms: u64,
}

impl LocalSessions {
    pub(in crate::pipeline) fn new(upgrades: bool, tick_ms: u32) -> Self {
        let expiry = ExpiryQueue::new(i64::from(tick_ms));
        Self { upgrades, tick_ms, sessions: HashMap::new(), expiry, checked_ms: 0 }
    }

    pub(in crate::pipeline) fn len(&self) -> usize {
        self.sessions.len()
    }

    pub(in crate::pipeline) fn contains(&self, session: SessionId) -> bool {
        self.sessions.contains_key(&session)
    }

    /// Adds the session, or renews it with a new timeout.
    pub(in crate::pipeline) fn track(&mut self, session: SessionId, timeout_ms: i32, now_ms: u64) {
        self.sessions.insert(session, timeout_ms);
        self.expiry.touch(session, timeout_ms, now_ms.cast_signed());
    }

    /// Renews the session's deadline. Returns false if the session is not local.
    pub(in crate::pipeline) fn touch(&mut self, touched: &Touched) -> bool {
        let is_here = self.contains(touched.session);
        if is_here {
            self.expiry.touch(touched.session, touched.timeout_ms, touched.at_ms.cast_signed());
        }
        is_here
    }

    /// Removes the session. Returns its timeout, if it was local.
    pub(in crate::pipeline) fn remove(&mut self, session: SessionId) -> Option<i32> {
        self.expiry.remove(session);
        self.sessions.remove(&session)
    }

    /// Removes and returns the expired sessions. Returns none after a pause of the process, because pings may be
    /// unread in the sockets.
    pub(in crate::pipeline) fn expired(&mut self, now_ms: u64) -> Vec<SessionId> {
        let since_ms = now_ms - std::mem::replace(&mut self.checked_ms, now_ms);
        if since_ms > 2 * u64::from(self.tick_ms) {
            return Vec::new();
        }
        let expired = self.expiry.pop_expired(now_ms.cast_signed(), EXPIRIES_PER_TICK_MAX);
        for session in &expired {
            self.sessions.remove(session);
        }
        expired
    }

    /// Removes all local sessions, because this server's role has ended.
    pub(in crate::pipeline) fn clear(&mut self) {
        *self = Self::new(self.upgrades, self.tick_ms);
    }
}

/// Whether the request creates an ephemeral (`checkUpgradeSession`). Containers and TTL nodes do not count.
pub(in crate::pipeline) fn creates_ephemerals(op: OpCode, body: &[u8]) -> bool {
    if op == OpCode::KEEPER {
        return KeeperRequest::decode(body).is_ok_and(|request| {
            request.operations().iter().any(|operation| is_ephemeral(&operation.request))
        });
    }
    op.is_write() && Request::decode(op, &mut Decoder::new(body)).is_ok_and(|request| is_ephemeral(&request))
}

fn is_ephemeral(request: &Request<'_>) -> bool {
    match request {
        // EPHEMERAL and EPHEMERAL_SEQUENTIAL (OP34).
        Request::Create(op, create) => {
            matches!(op, OpCode::Create | OpCode::Create2) && matches!(create.flags, 1 | 3)
        }
        Request::Multi(parts) => parts.iter().any(is_ephemeral),
        Request::Delete(_)
        | Request::Check(_)
        | Request::SetData(_)
        | Request::SetAcl(_)
        | system_write!()
        | not_a_write!() => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::reply_address::ConnectionId;

    fn touched(session: i64) -> Touched {
        let connection = ConnectionId { core: 0, slot: 0, generation: 0 };
        Touched { connection, session: SessionId(session), timeout_ms: 300, at_ms: 1200, is_copy: false }
    }

    #[test]
    fn touched_local_session_does_not_expire() {
        let mut local = LocalSessions::new(true, 100);
        for now_ms in (0..1000).step_by(100) {
            assert_eq!(local.expired(now_ms), []);
        }
        local.track(SessionId(1), 300, 1000);
        local.track(SessionId(2), 300, 1000);
        assert!(local.touch(&touched(1)));
        assert!(!local.touch(&touched(3)));
        assert_eq!(local.expired(1100).len() + local.expired(1200).len() + local.expired(1300).len(), 0);
        assert_eq!(local.expired(1400), [SessionId(2)]);
        assert!(local.contains(SessionId(1)) && !local.contains(SessionId(2)));
        // After a pause of the process, the sockets are read first.
        assert_eq!(local.expired(9000), []);
        assert_eq!(local.expired(9100), [SessionId(1)]);
        assert_eq!(local.len(), 0);
    }

    /// Danger: an ephemeral of a session that the leader does not know outlives its client.
    #[test]
    fn only_ephemerals_need_a_global_session() {
        use zkfast_wire::{Xid, request::CreateRequest};
        let body = |op: OpCode, flags: i32| {
            let create = CreateRequest { path: "/a".into(), data: None, acl: None, flags, ttl_ms: None };
            let mut out = Vec::new();
            Request::Create(op, create).write(Xid(1), &mut out);
            out.split_off(12)
        };
        for (flags, expected) in [(0, false), (1, true), (2, false), (3, true), (4, false)] {
            assert_eq!(creates_ephemerals(OpCode::Create, &body(OpCode::Create, flags)), expected, "{flags}");
            assert_eq!(
                creates_ephemerals(OpCode::Create2, &body(OpCode::Create2, flags)),
                expected,
                "{flags}"
            );
        }
        assert!(!creates_ephemerals(OpCode::SetData, &body(OpCode::Create, 1)));
        assert!(!creates_ephemerals(OpCode::Create, b"\0"));
    }
}
