//! The simulated driver's side of batches. Some servers use them and others take single packets, also within one ensemble.

use super::{
    checks::Check,
    rng::mix,
    world::{Message, World},
};
use crate::simulated::batches::leading_batch;
use zkfast_wire::{
    Packet, Zxid,
    quorum::{Batch, BatchedRequest, ForwardedRequest, Proposals, ProposalsBuilder},
};
use zkfast_zab::{Effect, Event, LinkId};

fn appends(batch: &Proposals) -> impl Iterator<Item = Effect> {
    batch.records().map(|(zxid, record)| Effect::Append { zxid, record: batch.buffer().slice_ref(record) })
}

impl World {
    /// Takes the batch that has arrived at one side of a link, if its server uses batches. No server does in a run with an
    /// injected fault, so that the seeds which are known to find the faults stay valid.
    pub fn take_batch(&mut self, server: usize, link: usize, side: usize) -> Option<Batch> {
        let has_fault = self.plan.mutation.is_some() || self.plan.sabotage.is_some();
        if has_fault || mix(self.plan.seed, server as u64).is_multiple_of(4) {
            return None;
        }
        let wire = &mut self.links[link].wire[side];
        let batch = leading_batch(wire.iter().map_while(|(at_us, message)| match message {
            Message::Packet(packet) if *at_us <= self.now_us => Some(packet),
            _ => None,
        }))?;
        wire.drain(..batch.packet_count());
        Some(batch)
    }

    pub fn receive_batch(&mut self, server: usize, link: LinkId, batch: Batch) -> Check {
        let now_ms = self.clock_ms(server);
        let Some(node) = self.servers[server].node.as_mut() else { return Ok(()) };
        let next =
            node.next_zxid().filter(|next| next.counter().checked_add(batch.packet_count() as u32).is_some());
        match (node.accept(now_ms, link, &batch), &batch, next) {
            (true, Batch::Proposals(batch), _) => self.carry_out(server, appends(batch).collect()),
            (true, Batch::Requests(requests), Some(next))
                if requests.iter().all(|request| request.op != ForwardedRequest::SYNC) =>
            {
                self.propose_batch(server, next, requests)
            }
            // This driver has no queue for requests: it submits each one before it takes the next.
            (_, Batch::Requests(_), _) => {
                batch.try_for_each(|packet| self.step(server, Event::Packet { link, packet }))
            }
            _ => self.step(server, Event::Batch { link, batch }),
        }
    }

    fn propose_batch(&mut self, server: usize, first: Zxid, requests: &[BatchedRequest]) -> Check {
        let mut builder = ProposalsBuilder::default();
        for request in requests {
            let zxid = builder.next_zxid().unwrap_or(first);
            let payload = u64::from_be_bytes((*request.body).try_into().expect("eight bytes"));
            let record = self.prepare(server, request.session, payload, zxid);
            let payload = self.payload_of(&record);
            self.checks.submitted(zxid, payload);
            builder.push(zxid, record.len(), |out| out.extend_from_slice(&record));
        }
        let (batch, now_ms, mut effects) =
            (builder.finish().expect("a request"), self.clock_ms(server), Vec::new());
        self.servers[server].node.as_mut().expect("alive").propose(now_ms, &batch, |link| {
            effects.extend(batch.records().map(|(zxid, record)| Effect::Send {
                link,
                packet: Packet::Proposal { zxid, record: batch.buffer().slice_ref(record) },
            }));
        });
        effects.extend(appends(&batch));
        self.carry_out(server, effects)
    }
}
