//! Reports the sequential creates that were refused because their parent's 32-bit sequence counter is used
//! up. There is one log line for each parent, with the fix.

use zkfast_host::text::shell_word;
use zkfast_tree::Tree;

const REPORT_PAUSE_MS: u64 = 60_000;

/// The longest path that a line shows. The suggested command repeats it 3 times, and it can have 1 MiB.
const COMMAND_PATH_BYTES_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct UsedUpCounters {
    next_report_ms: u64,
}

impl UsedUpCounters {
    pub(super) fn take_lines(&mut self, tree: &mut Tree, now_ms: u64) -> Vec<String> {
        if now_ms < self.next_report_ms {
            return Vec::new();
        }
        let refused = tree.take_refused_sequentials();
        if !refused.is_empty() {
            self.next_report_ms = now_ms + REPORT_PAUSE_MS;
        }
        let line = |(parent, count): (String, u64)| {
            format!(
                "Refused {count} sequential creates under {parent:.COMMAND_PATH_BYTES_MAX$}: its sequence \
                 counter is used up, so numbers would repeat. No data is affected. {}",
                remedy(&parent)
            )
        };
        refused.into_iter().map(line).collect()
    }
}

/// The advice for a parent whose counter is used up. Its delete fails while a lock is held or a queue has
/// items, and its export keeps the parent's data and ACL.
pub(super) fn remedy(parent: &str) -> String {
    if ["/", "/zookeeper"].contains(&parent) || parent.len() > COMMAND_PATH_BYTES_MAX {
        return "Let the application use another parent".to_owned();
    }
    let (path, file) = (shell_word(parent), "used-up-parent.jsonl");
    format!(
        "Let the application use another parent, or stop it and recreate this one once it has no children. \
         For that, set ZKFAST_SERVER to this server's HOST:PORT, and run: zkfast cli export -f {path} {file} \
         && zkfast cli delete {path} && zkfast cli import -counter-max 0 {path} {file}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BytesMut;
    use zkfast_tree::{TreeConfig, WriteRequest};
    use zkfast_wire::{
        Acl, OpCode, Request, SessionId, Zxid, request::CreateRequest, restoring::counter_entry,
    };

    /// Danger: a client that retries gets a line for each attempt, or its attempts are not counted.
    #[test]
    fn refusals_are_summed_up_once_a_minute() {
        let mut tree = Tree::new(TreeConfig { local_sessions: true, ..TreeConfig::default() });
        let mut last = 0;
        let mut create = |tree: &mut Tree, acl: Vec<Acl<'static>>| {
            last += 1;
            let (op, session, zxid) = (OpCode::Create, SessionId(1), Zxid(last));
            let create =
                CreateRequest { path: "/n-".into(), data: None, acl: Some(acl), flags: 2, ttl_ms: None };
            let request = &Request::Create(op, create);
            let write = WriteRequest { session, cxid: 1, zxid, time_ms: 1, op, request, identities: &[] };
            tree.prepare(&write, &mut BytesMut::new());
        };
        create(&mut tree, vec![Acl::OPEN, counter_entry(i32::MAX.cast_unsigned())]);
        let mut counters = UsedUpCounters::default();
        for (now_ms, attempts, reported) in
            [(0, 0, None), (1, 2, Some(2)), (2, 3, None), (60_000, 4, None), (60_001, 0, Some(7))]
        {
            (0..attempts).for_each(|_| create(&mut tree, vec![Acl::OPEN]));
            let expected = reported.map(|count| {
                format!(
                    "Refused {count} sequential creates under /: its sequence counter is used up, so numbers \
                     would repeat. No data is affected. Let the application use another parent"
                )
            });
            assert_eq!(counters.take_lines(&mut tree, now_ms), Vec::from_iter(expected), "at {now_ms} ms");
        }
    }
}
