//! Decodes packets from the bytes of a learner link. The stream has no frames (row J7): a packet ends where its fields end.
//!
//! An idle link holds no buffer: sockets are read into memory that all links share, and only a packet that is
//! not whole yet is kept. That buffer is bounded by the largest packet allowed, which is small until the
//! learner has been sent UPTODATE.

use bytes::{Buf, Bytes};
use std::{io, net::TcpStream};
use zkfast_config::limits;
use zkfast_wire::{
    DecodeError, Packet,
    quorum::{Batch, Direction, HEAD_BYTES, TAIL},
};

/// The limit on a packet's identities, in addition to its data. A client has only a few.
const IDENTITIES_BYTES_MAX: usize = 64 << 10;

/// The limit on the data, and on the identities, of a learner's packet before UPTODATE. FOLLOWERINFO and
/// OBSERVERINFO have 20 bytes, ACKEPOCH 4, and ACK none. Anyone who reaches the port can claim to be a
/// learner.
const JOINING_BYTES_MAX: usize = 4 << 10;

#[derive(Debug)]
pub(super) struct Inbox {
    direction: Direction,
    data_bytes_max: usize,
    /// Whether full-size packets are allowed: the remote server leads, or is a learner that was sent
    /// UPTODATE. Only such a learner sends requests and session touches.
    allows_full_size: bool,
    /// The beginning of a packet that is not whole yet.
    partial: Vec<u8>,
}

pub(super) enum Decoded {
    Packet(Packet),
    Batch(Batch),
}

/// Why the input could not be decoded as packets.
#[derive(Debug, thiserror::Error)]
pub(super) enum Garbage {
    #[error("{0}")]
    Undecodable(#[from] DecodeError),
    #[error("a packet is longer than {0} bytes")]
    TooLong(usize),
}

impl Garbage {
    /// Whether this may be a valid packet that a higher `jute.maxbuffer` would allow.
    pub(super) fn is_too_long(&self) -> bool {
        use zkfast_wire::jute::Reason::Length;
        matches!(
            self,
            Self::TooLong(_)
                | Self::Undecodable(DecodeError { expected: "QuorumPacket.data", reason: Length(1..), .. })
        )
    }
}

impl Inbox {
    pub(super) fn new(direction: Direction, data_bytes_max: usize) -> Self {
        let allows_full_size = direction == Direction::ToLearner;
        Self { direction, data_bytes_max, allows_full_size, partial: Vec::new() }
    }

    pub(super) fn allow_full_size(&mut self) {
        self.allows_full_size = true;
    }

    pub(super) fn partial_bytes(&self) -> usize {
        self.partial.len()
    }

    pub(super) fn exceeds_joining_limit(&self) -> bool {
        self.partial_bytes() > HEAD_BYTES + 2 * JOINING_BYTES_MAX
    }

    /// Reads straight into the memory that the packets will share, for the next [`feed`](Self::feed). That saves a copy, and costs a
    /// system call for the length.
    pub(super) fn read_in_place(&mut self, socket: &TcpStream) -> io::Result<usize> {
        let available = rustix::io::ioctl_fionread(socket)? as usize;
        // Space for all of a long packet, which would otherwise be copied each time that the buffer grows.
        let missing = self.partial_packet_bytes_min().saturating_sub(self.partial.len());
        self.partial.reserve(available.clamp(1, limits::LINK_READ_BYTES).max(missing));
        Ok(rustix::io::read(socket, rustix::buffer::spare_capacity(&mut self.partial))?)
    }

    /// Decodes received bytes. `take` gets each complete packet and returns whether to continue. If it stops, the bytes after
    /// that packet are returned.
    pub(super) fn feed(
        &mut self,
        read: &[u8],
        mut take: impl FnMut(Decoded) -> bool,
    ) -> Result<Option<Bytes>, Garbage> {
        self.partial.extend_from_slice(read);
        // Decoding looks at whole buffers, so a long packet is decoded once, when it is there, not at each read.
        if self.partial.len() < self.partial_packet_bytes_min() {
            return self.check_length();
        }
        let mut chunk = Bytes::from(std::mem::take(&mut self.partial));
        while let Some((decoded, taken)) = self.decode(&chunk)? {
            let go_on = take(decoded);
            chunk.advance(taken);
            if !go_on {
                return Ok(Some(chunk));
            }
        }
        self.partial.extend_from_slice(&chunk);
        self.check_length()
    }

    fn decode(&self, chunk: &Bytes) -> Result<Option<(Decoded, usize)>, DecodeError> {
        if let Some((batch, taken)) = Batch::decode(chunk, self.data_bytes_max()) {
            return Ok(Some((Decoded::Batch(batch), taken)));
        }
        let packet = Packet::decode(chunk, self.direction, self.data_bytes_max())?;
        Ok(packet.map(|(packet, taken)| (Decoded::Packet(packet), taken)))
    }

    fn partial_packet_bytes_min(&self) -> usize {
        let Some(length) = self.partial.get(HEAD_BYTES - 4..HEAD_BYTES) else {
            return HEAD_BYTES;
        };
        let length = i32::from_be_bytes(length.try_into().expect("four bytes"));
        match usize::try_from(length) {
            Ok(data_bytes) if data_bytes <= self.data_bytes_max() => HEAD_BYTES + data_bytes + TAIL.len(),
            // Null, or an invalid length that the decoder will report.
            _ => HEAD_BYTES,
        }
    }

    const fn data_bytes_max(&self) -> usize {
        if self.allows_full_size { self.data_bytes_max } else { JOINING_BYTES_MAX }
    }

    const fn bytes_max(&self) -> usize {
        let identities = if self.allows_full_size { IDENTITIES_BYTES_MAX } else { JOINING_BYTES_MAX };
        HEAD_BYTES + self.data_bytes_max() + identities
    }

    fn check_length(&self) -> Result<Option<Bytes>, Garbage> {
        if self.partial.len() > self.bytes_max() { Err(Garbage::TooLong(self.bytes_max())) } else { Ok(None) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_wire::{
        Epoch, ServerId, SessionId, Zxid,
        quorum::{ForwardedRequest, LearnerInfo},
    };

    /// Danger: a peer that only claims to be a learner makes this server buffer 16 MiB for each connection.
    #[test]
    fn large_packet_from_unserved_learner_is_not_buffered() {
        let info = LearnerInfo {
            server: Some(ServerId(1)),
            protocol_version: 0x10000,
            config_version: 0,
            observer: false,
            accepted_epoch: Epoch(1),
        };
        let mut joining = Vec::new();
        for packet in [
            Packet::LearnerInfo(info),
            Packet::AckEpoch { last: Zxid(7), current_epoch: Some(Epoch(1)) },
            Packet::Ack { zxid: Zxid::new(Epoch(2), 0) },
        ] {
            packet.encode(&mut joining);
        }
        let request = |body_bytes: usize| {
            let mut bytes = Vec::new();
            let body = vec![7; body_bytes].into();
            let request =
                ForwardedRequest { session: SessionId(1), cxid: 2, op: 5, body, identities: Vec::new() };
            Packet::Request(Box::new(request)).encode(&mut bytes);
            bytes.truncate(bytes.len() - 1);
            bytes
        };
        let (short, long) = (request(JOINING_BYTES_MAX - 16), request(JOINING_BYTES_MAX - 15));

        for received_before in [&[][..], &joining] {
            let joined = || {
                let mut inbox = Inbox::new(Direction::ToLeader, 1 << 20);
                assert!(inbox.feed(received_before, |_| true).is_ok() && inbox.partial_bytes() == 0);
                inbox
            };
            let mut inbox = joined();
            assert!(inbox.feed(&short, |_| true).is_ok() && inbox.partial_bytes() == short.len());
            assert!(joined().feed(&long, |_| true).is_err());
            let mut inbox = joined();
            inbox.allow_full_size();
            assert!(inbox.feed(&long, |_| true).is_ok() && inbox.partial_bytes() == long.len());
        }

        let mut long = Vec::new();
        let record = vec![7; 2 * JOINING_BYTES_MAX].into();
        Packet::Proposal { zxid: Zxid(1), record }.encode(&mut long);
        let mut inbox = Inbox::new(Direction::ToLearner, 1 << 20);
        assert!(inbox.feed(&long[..long.len() - 1], |_| true).is_ok(), "a leader is who was dialled");
    }
}
