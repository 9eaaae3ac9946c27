//! Decodes consecutive packets of one type as a unit, so that the receiver handles them with one event.
//!
//! The bytes on the link are Apache's, with a packet for each transaction, so batches need no support from the sender. An unusual,
//! incomplete or malformed packet ends a batch, and is left to [`Packet::decode`].

use super::{BARE_BYTES, ForwardedRequest, Packet, Proposals, Raw, bare, kind, split_packet};
use crate::{Id, SessionId, Zxid};
use bytes::{Buf, Bytes};
use std::sync::Arc;

/// The rest of the input may be other packets, so a batch reserves space for only so many requests.
const REQUESTS_RESERVED_MAX: usize = 64;

/// One or more packets of the broadcast phase.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum Batch {
    /// REQUEST packets.
    Requests(Vec<BatchedRequest>),
    /// PROPOSAL packets.
    Proposals(Proposals),
    /// An ACK for each zxid from `first` through `last`. They are of one epoch, and no counter is 0.
    Acks { first: Zxid, last: Zxid },
    /// A COMMIT for each zxid from `first` through `last`, with the same guarantees.
    Commits { first: Zxid, last: Zxid },
}

/// A [`ForwardedRequest`] that shares its identities with the neighbouring requests of the same client.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the fields are those of `ForwardedRequest`")]
pub struct BatchedRequest {
    pub session: SessionId,
    pub cxid: i32,
    pub op: i32,
    pub body: Bytes,
    pub identities: Arc<[Id<'static>]>,
}

impl From<ForwardedRequest> for BatchedRequest {
    fn from(ForwardedRequest { session, cxid, op, body, identities }: ForwardedRequest) -> Self {
        Self { session, cxid, op, body, identities: identities.into() }
    }
}

impl Batch {
    /// The batch with which `bytes` begin, and its length in bytes.
    pub fn decode(bytes: &Bytes, data_bytes_max: usize) -> Option<(Self, usize)> {
        match i32::from_be_bytes(*bytes.first_chunk()?) {
            kind::REQUEST => decode_requests(bytes, data_bytes_max),
            kind::PROPOSAL => {
                Proposals::decode(bytes, data_bytes_max).map(|(batch, taken)| (Self::Proposals(batch), taken))
            }
            kind::ACK => decode_run(bytes, kind::ACK, |first, last| Self::Acks { first, last }),
            kind::COMMIT => decode_run(bytes, kind::COMMIT, |first, last| Self::Commits { first, last }),
            _ => None,
        }
    }

    /// The number of packets.
    pub fn packet_count(&self) -> usize {
        match self {
            Self::Requests(requests) => requests.len(),
            Self::Proposals(batch) => batch.len(),
            Self::Acks { first, last } | Self::Commits { first, last } => (last.0 - first.0) as usize + 1,
        }
    }

    /// Passes each packet to `take`, until that fails.
    pub fn try_for_each<E>(self, mut take: impl FnMut(Packet) -> Result<(), E>) -> Result<(), E> {
        match self {
            Self::Requests(requests) => requests.into_iter().try_for_each(|request| {
                let BatchedRequest { session, cxid, op, body, identities } = request;
                let identities = identities.to_vec();
                take(Packet::Request(Box::new(ForwardedRequest { session, cxid, op, body, identities })))
            }),
            Self::Proposals(batch) => batch.records().try_for_each(|(zxid, record)| {
                take(Packet::Proposal { zxid, record: batch.buffer().slice_ref(record) })
            }),
            Self::Acks { first, last } => {
                (first.0..=last.0).try_for_each(|zxid| take(Packet::Ack { zxid: Zxid(zxid) }))
            }
            Self::Commits { first, last } => {
                (first.0..=last.0).try_for_each(|zxid| take(Packet::Commit { zxid: Zxid(zxid) }))
            }
        }
    }
}

/// Decodes ACKs or COMMITs with consecutive zxids.
#[inline(always)]
fn decode_run(bytes: &[u8], kind: i32, batch: impl Fn(Zxid, Zxid) -> Batch) -> Option<(Batch, usize)> {
    let first = Zxid(bytes.get(4..12)?.get_i64());
    if first.counter() == 0 || first.0 < 0 {
        return None;
    }
    // The last counter of an epoch is left out, which keeps the range from overflowing.
    let zxids = first.0..first.0 | i64::from(u32::MAX);
    let packets = bytes.as_chunks::<BARE_BYTES>().0.iter().zip(zxids);
    let count = packets.take_while(|(packet, zxid)| **packet == bare(kind, Zxid(*zxid))).count();
    (count > 0).then(|| (batch(first, Zxid(first.0 + count as i64 - 1)), count * BARE_BYTES))
}

/// Decodes consecutive REQUESTs. Neighbours with the same encoded identities share one decoded list.
fn decode_requests(bytes: &Bytes, data_bytes_max: usize) -> Option<(Batch, usize)> {
    let mut requests: Vec<BatchedRequest> = Vec::new();
    let (mut rest, mut encoded_identities) = (&bytes[..], &[][..]);
    while let Some((_, data, tail)) = split_packet(rest, kind::REQUEST, data_bytes_max)
        && let Some((head, body)) = data.split_first_chunk::<16>()
    {
        let identities = match requests.last() {
            Some(last) if tail.starts_with(encoded_identities) => Arc::clone(&last.identities),
            _ => {
                let Ok(Some((identities, length))) = Raw::identities(tail, data_bytes_max) else { break };
                encoded_identities = &tail[..length];
                identities.into()
            }
        };
        if requests.is_empty() {
            // Neighbouring requests usually have similar lengths.
            requests.reserve((bytes.len() / (bytes.len() - tail.len())).min(REQUESTS_RESERVED_MAX));
        }
        let mut head = &head[..];
        let (session, cxid, op) = (SessionId(head.get_i64()), head.get_i32(), head.get_i32());
        requests.push(BatchedRequest { session, cxid, op, body: bytes.slice_ref(body), identities });
        rest = &tail[encoded_identities.len()..];
    }
    (!requests.is_empty()).then(|| (Batch::Requests(requests), bytes.len() - rest.len()))
}
