//! Connections to the quorum port that have not sent anything yet.
//!
//! A learner sends the first packet, and a [probe](super::probes) closes without a packet. So a connection
//! becomes a link only with its first byte, and `zab` never sees a probe.

use super::{
    authentication::Opened,
    context::{LinkContext, SocketOwner},
    poller::{Token, is_transient},
};
use std::{collections::BTreeMap, io::Read, time::Instant};

struct Caller {
    opened: Opened,
    deadline: Instant,
}

/// The silent connections, oldest first.
#[derive(Default)]
pub(super) struct QuorumCallers(BTreeMap<Token, Caller>);

impl QuorumCallers {
    /// Waits for the first byte of a connection, for initLimit at most. At the limit of links, the oldest silent one is closed.
    pub(super) fn add(&mut self, opened: Opened, context: &mut LinkContext) {
        if self.0.len() >= context.options.links_max
            && let Some((token, oldest)) = self.0.pop_first()
        {
            context.unwatch(&oldest.opened.stream, token);
        }
        match context.watch(&opened.stream, SocketOwner::QuorumCaller) {
            Ok(token) => {
                let init_limit = context.options.snapshot_silence_limit;
                self.0.insert(token, Caller { opened, deadline: context.now + init_limit });
            }
            Err(error) => log::warn!("a learner at {} cannot be served: {error}", opened.address),
        }
    }

    /// Reads from a connection. Returns it if it has sent something.
    pub(super) fn ready(&mut self, token: Token, context: &mut LinkContext) -> Option<Opened> {
        let read = match (&*self.0.get(&token)?.opened.stream).read(&mut context.scratch) {
            Err(error) if is_transient(&error) => return None,
            read => read.unwrap_or(0),
        };
        let mut opened = self.0.remove(&token)?.opened;
        context.unwatch(&opened.stream, token);
        opened.received.extend_from_slice(&context.scratch[..read]);
        (read > 0).then_some(opened)
    }

    pub(super) fn close_overdue(&mut self, context: &mut LinkContext) {
        let now = context.now;
        for (token, Caller { opened, .. }) in self.0.extract_if(.., |_, caller| now >= caller.deadline) {
            log::debug!("{} connected to the quorum port and sent nothing", opened.address);
            context.unwatch(&opened.stream, token);
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.0.first_key_value().map(|(_, oldest)| oldest.deadline)
    }
}
