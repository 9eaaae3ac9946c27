//! Reads with every kind and size of reply, and the znodes that they need.

use super::pipeline;
use std::ops::Range;
use support::{Client, Dice, client};
use zkfast_wire::{Acl, ErrorCode, Id, OpCode};

/// The reply sizes between the server's thresholds, in bytes.
const SIZES: [Range<usize>; 4] =
    [1000..16 << 10, 16 << 10..128 << 10, 128 << 10..256 << 10, 256 << 10..1_000_000];

#[derive(Clone, Copy, Debug)]
pub enum Shape {
    Value,
    /// Names of 700 bytes, as in a service registry.
    List,
    /// The same after one short name, which misleads the server's estimate.
    UnevenList,
    /// Names of 100 bytes, without a stat.
    WideList,
    Acl,
    /// A multiRead of a value and a list.
    Batch,
    /// ClickHouse Keeper's filtered list, list with data, or recursive list.
    Keeper(i32),
    /// getEphemerals. Only the session that created the znodes gets this reply.
    Ephemerals,
}

/// A request, and the reply that it got from an idle server.
pub struct Read {
    op: i32,
    body: Vec<u8>,
    reply: Vec<u8>,
}

impl Read {
    /// Creates the znodes for a reply of about `bytes`.
    pub fn new(writer: &mut Client, shape: Shape, bytes: usize) -> Self {
        let path = writer.create("/read-", b"", 2).expect("a znode").0;
        let flags = matches!(shape, Shape::Ephemerals).into();
        let fill = |writer: &mut Client, name_bytes: usize| {
            let create =
                |number| client::create(&format!("{path}/{number:0name_bytes$}"), None, &[Acl::OPEN], flags);
            pipeline(writer, (OpCode::Create, ErrorCode::OK), bytes.div_ceil(name_bytes), create);
        };
        let body = client::path_watch(&path, false);
        let (op, body) = match shape {
            Shape::Value => {
                let value = Vec::from_iter((0..bytes).map(|index| (index % 251) as u8));
                writer.set(&path, &value, -1).expect("a set");
                (OpCode::GetData, body)
            }
            Shape::List | Shape::UnevenList => {
                if let Shape::UnevenList = shape {
                    writer.create(&format!("{path}/lock"), b"", 0).expect("a znode");
                }
                fill(writer, 700);
                (OpCode::GetChildren2, body)
            }
            Shape::WideList => {
                fill(writer, 100);
                (OpCode::GetChildren, body)
            }
            Shape::Acl => {
                let users = Vec::from_iter((0..bytes.div_ceil(500)).map(|number| format!("{number:0480}:x")));
                let entries = users.iter().map(|user| Acl { id: Id::new("digest", user), ..Acl::OPEN });
                let acl = Vec::from_iter([Acl::OPEN].into_iter().chain(entries));
                writer.call(OpCode::SetAcl, &client::set_acl(&path, &acl, -1)).expect("an ACL");
                (OpCode::GetAcl, client::path_alone(&path))
            }
            Shape::Keeper(op) => {
                fill(writer, 700);
                let options: &[u8] = match op {
                    500 => &[0, 1],
                    506 => &[0, 0, 1, 1],
                    _ => &i32::MAX.to_be_bytes(),
                };
                return Self::record(writer, op, [&client::path_alone(&path), options].concat(), bytes);
            }
            Shape::Ephemerals => {
                fill(writer, 700);
                (OpCode::GetEphemerals, client::path_alone(&path))
            }
            Shape::Batch => {
                let [value, list] =
                    [Shape::Value, Shape::List].map(|part| Self::new(writer, part, bytes.div_ceil(2)).body);
                (OpCode::MultiRead, client::multi(&[(OpCode::GetData, value), (OpCode::GetChildren, list)]))
            }
        };
        Self::record(writer, op.to_i32(), body, bytes)
    }

    fn record(writer: &mut Client, op: i32, body: Vec<u8>, bytes: usize) -> Self {
        let xid = writer.submit_code(op, &body);
        writer.flush().expect("an open connection");
        let reply = writer.reply(xid).expect("a reply");
        assert!(reply.len() >= bytes, "operation {op}: {} of {bytes} bytes", reply.len());
        Self { op, body, reply }
    }

    pub fn submit(&self, client: &mut Client) -> i32 {
        client.submit_code(self.op, &self.body)
    }

    pub fn check(&self, client: &mut Client, xid: i32) {
        assert!(
            client.reply(xid).expect("a reply") == self.reply,
            "operation {}: the reply differs",
            self.op
        );
    }
}

pub fn of_every_kind_and_size(writer: &mut Client, dice: &mut Dice) -> Vec<Read> {
    // This list is encoded over several turns.
    let mut reads = vec![Read::new(writer, Shape::List, 1_100_000)];
    for shape in [Shape::Value, Shape::List, Shape::UnevenList, Shape::WideList, Shape::Acl, Shape::Batch] {
        reads.extend(SIZES.map(|sizes| Read::new(writer, shape, sizes.start + dice.below(sizes.len()))));
    }
    let shapes = [500, 506, 507].map(Shape::Keeper).into_iter().cycle().skip(dice.below(3));
    reads.extend(
        shapes
            .zip(SIZES)
            .map(|(shape, sizes)| Read::new(writer, shape, sizes.start + dice.below(sizes.len()))),
    );
    reads
}

/// A getEphemerals of a random size, for the session of `owner`.
pub fn of_ephemerals(owner: &mut Client, dice: &mut Dice) -> Read {
    let sizes = &SIZES[dice.below(SIZES.len())];
    Read::new(owner, Shape::Ephemerals, sizes.start + dice.below(sizes.len()))
}
