//! Creates the znodes that a load needs (its *layout*), and deletes them afterwards.

use crate::{
    connection::client::Client,
    units::ByteRange,
    workload::{
        claim,
        mix::{Plan, max_watch_cycles_per_link},
        operation::{Mode, Operation, literal, put_create, put_read, put_set},
        paths::put_watched_path,
    },
};
use anyhow::{Context, bail};
use std::{
    ops::Range,
    sync::atomic::{AtomicBool, Ordering},
};
use zkfast_wire::{ErrorCode, OpCode, Stat, jute::Decoder};

/// The data of a load's root. loadgen deletes only a root with this data, so it never deletes an
/// application's znodes.
pub(crate) const MARK: &[u8] = b"made by loadgen, which deletes it with all that is beneath";

/// So many znodes are created between two checks for Ctrl-C.
const NODES_AT_ONCE: u64 = 10_000;

/// Creates the root of a load and its ancestors, or takes over the root of an earlier load. Fails if the root
/// was not created by loadgen, or another generator is using it.
pub fn ensure_root(client: &mut Client, root: &str) -> anyhow::Result<()> {
    for (at, _) in root.match_indices('/').skip(1) {
        client.ensure_node(&root[..at])?;
    }
    match client.call(OpCode::Create, |out| put_create(out, literal(root), MARK, Mode::Persistent))?.0 {
        ErrorCode::OK => Ok(()),
        ErrorCode::NODE_EXISTS if client.get(root)?.is_none_or(|(data, _)| data == MARK) => {
            claim::ensure_root_is_free(client, root)
        }
        ErrorCode::NODE_EXISTS => bail!(
            "{root} is there and was not made by loadgen, which would delete it at the end; name a node of its own \
             with --root"
        ),
        code => bail!("the server refuses to create {root}: {code}"),
    }
}

/// Deletes the root of a load with its descendants. Fails if the root was not created by loadgen, or another
/// generator is using it.
pub fn remove_root(client: &mut Client, root: &str) -> anyhow::Result<()> {
    match client.get(root)? {
        None => Ok(()),
        Some((data, _)) if data == MARK => {
            claim::ensure_root_is_free(client, root)?;
            client.delete_tree(root)
        }
        Some(_) => bail!("{root} was not made by loadgen and is left as it is"),
    }
}

/// Creates the znodes that the plan needs, until `stop` is set. An existing znode is kept, and is set if its
/// value has another size than this run wants. With `--verify`, all are set. The znodes that earlier loads
/// created while they ran are deleted.
pub fn prepare(
    client: &mut Client,
    plan: &Plan,
    list_children: u64,
    stop: &AtomicBool,
) -> anyhow::Result<()> {
    ensure_root(client, &plan.root)?;
    ensure_all(client, &plan.keys.directories())?;
    let values = Values { sets_existing_znodes: plan.verify, ..Values::new(plan.values, plan.seed) };
    let uses = |operations: &[Operation]| operations.iter().any(|operation| plan.pace.has(*operation));
    if uses(&[Operation::Set, Operation::Get, Operation::Exists, Operation::Multi]) {
        create_all(client, plan.keys.count, |key, out| plan.keys.put(key, out), &values, stop)?;
    }
    for (operations, directory) in [
        (&[Operation::Create, Operation::Delete][..], "created"),
        (&[Operation::CreateSequential][..], "sequence"),
        (&[Operation::Ephemeral][..], "ephemeral"),
        (&[Operation::Watch][..], "watched"),
        (&[Operation::Children, Operation::Churn][..], "list"),
    ] {
        if uses(operations) {
            let path = format!("{}/{directory}", plan.root);
            if ["created", "sequence", "ephemeral"].contains(&directory) {
                client.delete_tree(&path)?;
            }
            client.ensure_node(&path)?;
        }
    }
    if uses(&[Operation::Watch]) {
        let cycles = max_watch_cycles_per_link(plan) as u64;
        let path = |at, out: &mut Vec<u8>| put_watched_path(&plan.root, at / cycles, at % cycles, out);
        create_all(client, plan.connections as u64 * cycles, path, &values, stop)?;
    }
    if uses(&[Operation::Children]) {
        let path = |number: u64, out: &mut Vec<u8>| {
            out.extend_from_slice(format!("{}/list/n{number:06}", plan.root).as_bytes());
        };
        create_all(client, list_children, path, &values, stop)?;
    }
    Ok(())
}

/// Creates the missing ones of `paths`, in order. The requests are pipelined, because a tree of depth 5 has 70,000 directories.
fn ensure_all(client: &mut Client, paths: &[String]) -> anyhow::Result<()> {
    let mut refused = None;
    client.pipeline(
        paths,
        OpCode::Create,
        |path, out| put_create(out, literal(path), b"", Mode::Persistent),
        |path, code, _| {
            if !code.is_ok() && code != ErrorCode::NODE_EXISTS {
                refused.get_or_insert((path, code));
            }
        },
    )?;
    refused.map_or(Ok(()), |(path, code)| bail!("the server refuses to create {path}: {code}"))
}

/// The byte that fills the initial values.
pub(crate) const FILLER_BYTE: u8 = b'.';

/// The initial values of the znodes. The size of each follows from the seed and the znode's number.
#[derive(Debug)]
pub struct Values {
    range: ByteRange,
    seed: u64,
    bytes: Vec<u8>,
    /// Whether existing znodes are always set, for a run that must know every value.
    sets_existing_znodes: bool,
}

impl Values {
    /// Values of the sizes of `range`.
    pub fn new(range: ByteRange, seed: u64) -> Self {
        Self { range, seed, bytes: vec![FILLER_BYTE; range.most], sets_existing_znodes: false }
    }

    /// The value of node `number`.
    pub fn of(&self, number: u64) -> &[u8] {
        let seed = self.seed ^ (number + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        &self.bytes[..self.range.choose(&mut fastrand::Rng::with_seed(seed))]
    }
}

/// Creates `count` persistent nodes through one pipelined connection, until `stop`.
pub fn create_all(
    client: &mut Client,
    count: u64,
    path: impl Fn(u64, &mut Vec<u8>),
    values: &Values,
    stop: &AtomicBool,
) -> anyhow::Result<()> {
    for from in (0..count).step_by(NODES_AT_ONCE as usize) {
        if stop.load(Ordering::Relaxed) {
            return Ok(());
        }
        let refused = create_some(client, from..count.min(from + NODES_AT_ONCE), &path, values)
            .context("the connection was lost while the nodes were laid out")?;
        if let Some((number, code)) = refused {
            let mut name = Vec::new();
            path(number, &mut name);
            bail!("the server refuses to write {}: {code}", String::from_utf8_lossy(&name));
        }
    }
    Ok(())
}

/// Creates these znodes, and sets those that exist with a wrong value. Returns the number and the error code
/// of a znode that the server has refused, if there is one.
fn create_some(
    client: &mut Client,
    numbers: Range<u64>,
    path: &impl Fn(u64, &mut Vec<u8>),
    values: &Values,
) -> anyhow::Result<Option<(u64, ErrorCode)>> {
    let (mut refused, mut existing, mut outdated) = (None, Vec::new(), Vec::new());
    client.pipeline(
        numbers,
        OpCode::Create,
        |number, out| put_create(out, |out| path(number, out), values.of(number), Mode::Persistent),
        |number, code, _| match code {
            ErrorCode::OK => {}
            ErrorCode::NODE_EXISTS => existing.push(number),
            code => refused = Some((number, code)),
        },
    )?;
    client.pipeline(
        existing,
        OpCode::Exists,
        |number, out| put_read(out, |out| path(number, out), false),
        |number, _, body| {
            let size = Stat::decode(&mut Decoder::new(body)).map_or(-1, |stat| stat.data_length);
            if values.sets_existing_znodes || usize::try_from(size) != Ok(values.of(number).len()) {
                outdated.push(number);
            }
        },
    )?;
    client.pipeline(
        outdated,
        OpCode::SetData,
        |number, out| put_set(out, |out| path(number, out), values.of(number)),
        |number, code, _| {
            if !code.is_ok() {
                refused = Some((number, code));
            }
        },
    )?;
    Ok(refused)
}
