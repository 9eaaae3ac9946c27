//! An **obstacle** is a reason why a member could not lead if it were elected, such as a full disk. A server
//! adds a line for each obstacle to its reply to `srvr`. This file writes and parses those lines, and merges
//! them into sentences for operators.

use crate::text::printable;
use std::collections::BTreeMap;
use zkfast_wire::ServerId;

/// Health checks search the reply for `leader` or `Mode`, so a line has neither.
const PREFIX: &str = "Cannot lead: server ";

/// The start of a reason that also keeps its member from serving.
const ABSENCE: &str = "it has left the ensemble";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    server: ServerId,
    reporter: ServerId,
    reason: String,
}

impl Obstacle {
    /// `reporter` has found that `server` could not lead. `reason` is a clause about `server`, such as
    /// `its log disk is full`.
    pub fn new(server: ServerId, reporter: ServerId, reason: &str) -> Self {
        Self { server, reporter, reason: printable(reason) }
    }

    /// Whether it is the reason why `server` does not serve.
    pub fn explains_absence_of(&self, server: ServerId) -> bool {
        self.server == server && self.reason.starts_with(ABSENCE)
    }

    /// Its line in a reply to `srvr`.
    pub fn line(&self) -> String {
        format!("{PREFIX}{}: {}\n", self.server, self.reason)
    }

    /// The obstacles in the reply of `reporter` to `srvr`.
    pub fn all_in(reply: &str, reporter: ServerId) -> Vec<Self> {
        let parse = |line: &str| {
            let (server, reason) = line.strip_prefix(PREFIX)?.split_once(": ")?;
            Some(Self::new(ServerId(server.parse().ok()?), reporter, reason))
        };
        reply.lines().filter_map(parse).collect()
    }
}

/// One sentence for each member and reason, by rising id. It names the other servers that report the reason,
/// because the fault may be theirs.
pub fn sentences(obstacles: &[Obstacle]) -> Vec<(ServerId, String)> {
    let mut reporters = BTreeMap::<_, Vec<_>>::new();
    for Obstacle { server, reporter, reason } in obstacles {
        reporters.entry((*server, reason)).or_default().extend(Some(*reporter).filter(|id| id != server));
    }
    let sentence = |((server, reason), mut reporters): ((ServerId, &String), Vec<ServerId>)| {
        reporters.sort_unstable();
        let ids = Vec::from_iter(reporters.iter().map(ToString::to_string)).join(", ");
        let source = match reporters.len() {
            0 => String::new(),
            1 => format!(" Reported by server {ids}."),
            _ => format!(" Reported by servers {ids}."),
        };
        let effect =
            if reason.starts_with(ABSENCE) { "does not serve" } else { "could not lead if it were elected" };
        (server, format!("Server {server} {effect}: {reason}.{source}"))
    };
    reporters.into_iter().map(sentence).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: one fault is printed once for each reporter, or a peer's text reaches the terminal or forges a
    /// line.
    #[test]
    fn reports_are_merged_and_stay_text() {
        let line = |server, reason| Obstacle::new(ServerId(server), ServerId(0), reason).line();
        let replies = [
            (2, format!("Mode: leader\n{}", line(3, "closed"))),
            (1, line(3, "closed") + &line(2, "a\nCannot lead: server 1: b") + "Cannot lead: server x: y\n"),
            (3, "Cannot lead: server 3: its \x1b[2Jdisk".to_owned()),
        ];
        let found =
            Vec::from_iter(replies.iter().flat_map(|(id, reply)| Obstacle::all_in(reply, ServerId(*id))));
        let sentences = Vec::from_iter(sentences(&found).into_iter().map(|(_, text)| text));
        assert_eq!(sentences.len(), 3, "{sentences:?}");
        assert!(sentences[0].starts_with("Server 2 ") && sentences[0].ends_with("b. Reported by server 1."));
        assert_eq!(
            sentences[1],
            "Server 3 could not lead if it were elected: closed. Reported by servers 1, 2."
        );
        assert!(sentences[2].ends_with("disk.") && !sentences[2].contains('\x1b'));
    }
}
