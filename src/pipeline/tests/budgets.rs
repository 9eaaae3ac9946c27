//! Tests of the work limit of a turn.

use super::fixture::{Fixture, reply_address};
use crate::{
    pipeline::StopFlag,
    runtime::submission::{Submission, Write},
};
use zkfast_config::limits;
use zkfast_wire::{OpCode, SessionId};

/// How many of 60 such requests a turn takes. They cannot be decoded, which costs a transaction all the same.
fn taken_in_a_turn(op: OpCode, body_bytes: usize) -> i64 {
    let mut fixture = Fixture::new(1);
    for xid in 0..60 {
        let body = vec![0x7f; body_bytes].into();
        let write = Write {
            reply_to: reply_address(xid),
            session: SessionId(9),
            op,
            body,
            identities: [].into(),
            draft: None,
        };
        fixture.submissions.push(Submission::Write(write)).expect("space");
    }
    let pipeline = fixture.alone();
    let before = pipeline.owners.store.state.last_ordered();
    pipeline.work(&StopFlag::default()).expect("a disk");
    pipeline.owners.store.state.last_ordered().0 - before.0
}

/// Danger: one turn prepares 256 multis of 10,000 parts, and heartbeats and all other clients wait for it.
#[test]
fn a_turn_takes_few_large_requests() {
    assert_eq!(taken_in_a_turn(OpCode::SetData, 100), 60);
    assert_eq!(taken_in_a_turn(OpCode::SetData, limits::FLUSH_BYTES_MAX / 8), 8);
    assert_eq!(taken_in_a_turn(OpCode::Multi, 100_000), 1);
}
