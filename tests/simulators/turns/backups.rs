//! Slow backups, which overlap each other and the servers' own snapshots. They borrow the handles that the AdminServer borrows: a
//! snapshot of one server, then the log after it from any server. The restored tree is compared with the model.

use super::{model::Model, store, world::World};
use bytes::Bytes;
use zkfast_runtime::runtime::read_handle::{ReadHandle, ReadHandleKind};
use zkfast_storage::history::LogReader;
use zkfast_tree::{SnapshotWriter, Tree, snapshot};
use zkfast_wire::Zxid;

const DOWNLOADS_MAX: usize = 5;

struct Download {
    server: usize,
    source: SnapshotWriter,
    bytes: Vec<u8>,
    /// Of so many rounds it reads a chunk in one.
    rounds: u64,
}

#[derive(Default)]
pub struct Backups {
    downloads: Vec<Download>,
    /// Backups that ended while another snapshot of their server was open.
    pub overlapped: u64,
    /// Log records that were applied to restored trees.
    pub records: u64,
}

impl Backups {
    pub fn take_turn(&mut self, world: &mut World) {
        if !world.recovers && self.downloads.len() < DOWNLOADS_MAX && world.chance(16) {
            let server = world.random.below(world.plan.shape.servers as u64) as usize;
            if let Some(ReadHandle::Snapshot(source)) = world.lend(server, ReadHandleKind::CommittedSnapshot)
            {
                let rounds = [2, 16, 128][world.random.below(3) as usize];
                self.downloads.push(Download { server, source, bytes: Vec::new(), rounds });
            }
        }
        let ended = self.downloads.iter_mut().position(|download| {
            (world.recovers || world.chance(download.rounds))
                && !download.source.next_chunk(&mut download.bytes)
        });
        let Some(Download { server, source, bytes, .. }) = ended.map(|index| self.downloads.remove(index))
        else {
            return;
        };
        self.overlapped += u64::from(self.downloads.iter().any(|other| other.server == server));
        assert!(source.digest_agrees(), "the backup at {} has a wrong digest", source.zxid());
        let (mut tree, _) = snapshot::load(store::tree_config(), &bytes).expect("a backup can be restored");
        compare(&tree, "/", source.zxid(), &mut world.model);
        self.follow_log(world, &mut tree, source.zxid());
    }

    fn follow_log(&mut self, world: &mut World, tree: &mut Tree, after: Zxid) {
        let server = world.random.below(world.plan.shape.servers as u64) as usize;
        let Some(ReadHandle::CommittedLog { floor, through }) =
            world.lend(server, ReadHandleKind::CommittedLog)
        else {
            return;
        };
        // A standalone server has no floor: a backup finds out by reading that a log is gone.
        let may_be_gone = world.cleanup.is_repairing(server) || floor.is_none() && world.cleanup.runs > 0;
        if floor > Some(after) || through <= after {
            return;
        }
        let dirs = world.dirs(server);
        store::lay_down(&dirs.logs, &store::mount(&dirs.logs).disk.contents());
        let mut reader = LogReader::new(dirs, after, through).expect("a directory");
        loop {
            match reader.next_record() {
                Ok(Some((_, record))) => {
                    drop(tree.apply(&Bytes::copy_from_slice(record)).expect("a committed record"))
                }
                Ok(None) => return compare(tree, "/", through, &mut world.model),
                Err(error) => return assert!(may_be_gone, "{error}"),
            }
            self.records += 1;
        }
    }
}

/// Compares all znodes below `parent` with the model.
fn compare(tree: &Tree, parent: &str, view: Zxid, model: &mut Model) {
    for name in tree.node(parent).expect("it was listed").children().filter(|name| *name != "zookeeper") {
        let path = format!("{}/{name}", parent.trim_end_matches('/'));
        let node = tree.node(&path).expect("it was listed");
        model.check(&path, node.data().unwrap_or_default(), &node.stat(), view);
        compare(tree, &path, view, model);
    }
}
