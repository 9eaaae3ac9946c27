//! Writes a subtree with pipelined requests, for `import` and `restore`.
//!
//! A parent is finished after its children exist: its sequence counter is raised, and then it gets its final ACL. Until then, an ACL
//! that forbids these writes has one more entry, for this client's login. No other client gets more than the final ACL gives it.

use super::{
    error::{AtPath, CommandError, CommandResult},
    identity::{ShellIdentity, login_needed},
    sequence,
    state::Shell,
};
use std::{
    collections::{BTreeSet, VecDeque},
    mem,
    time::Duration,
};
use zkfast_client::{CreateMode, PendingReply, path};
use zkfast_tree::acl::allowed;
use zkfast_wire::{
    Acl, ErrorCode, Perms, Request, Stat,
    request::{PathVersion, SetAclRequest, SetDataRequest},
};

/// Nodes that are in flight together, and the bytes of their data.
pub(super) const BATCH_NODES: usize = 512;
pub(super) const BATCH_BYTES: usize = 4 << 20;

/// The refusals which mean that another client has changed a node or its parent.
const CONFLICTS: [ErrorCode; 5] = [
    ErrorCode::NODE_EXISTS,
    ErrorCode::NO_NODE,
    ErrorCode::BAD_VERSION,
    ErrorCode::NOT_EMPTY,
    ErrorCode::NO_CHILDREN_FOR_EPHEMERALS,
];

/// The writes that a node needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeChange {
    Create(CreateMode),
    Update {
        data: bool,
        acl: bool,
    },
    /// The node has its ACL with the extra entry of an interrupted run.
    Finish {
        data: bool,
    },
    Delete,
}

impl NodeChange {
    pub(super) const NONE: Self = Self::Update { data: false, acl: false };
}

/// A node as it should be on the server.
pub(super) struct TargetNode<'a> {
    pub(super) path: String,
    pub(super) data: Option<&'a [u8]>,
    pub(super) acl: &'a [Acl<'static>],
    /// The permissions that the writes of its children need on it.
    pub(super) for_children: Perms,
    /// The lowest number that the next sequential child may get.
    pub(super) counter: u32,
    pub(super) change: NodeChange,
    /// If set, the writes require its versions.
    pub(super) expected: Option<Stat>,
}

impl TargetNode<'_> {
    /// The permissions that the writes need on this node, apart from setting its ACL.
    pub(super) fn needs(&self) -> Perms {
        let raise = Perms::CREATE.or(Perms::DELETE).or(Perms::READ);
        let perms = if self.counter > 0 { raise } else { self.for_children };
        if self.sets_data() { perms.or(Perms::WRITE) } else { perms }
    }

    fn sets_data(&self) -> bool {
        matches!(self.change, NodeChange::Update { data: true, .. } | NodeChange::Finish { data: true })
    }

    /// The entries that let this client finish the node, if its final ACL does not.
    pub(super) fn extra_entries(
        &self,
        shell: &Shell,
        identity: &ShellIdentity,
    ) -> Result<Vec<Acl<'static>>, CommandError> {
        let sets_acl = matches!(self.change, NodeChange::Create(_) | NodeChange::Update { acl: true, .. });
        let Some(lacking) = sets_acl.then(|| identity.lacks(shell, self.acl, self.needs())).flatten() else {
            return Ok(Vec::new());
        };
        // Public data may be written before the ACL instead.
        let is_public = lacking == Perms::WRITE && allowed(self.acl, Perms::READ, &[]);
        identity.entries(shell).or(is_public.then(Vec::new)).ok_or_else(|| {
            login_needed(
                &self.path,
                self.acl,
                lacking,
                ", or as any digest or SASL user, who then gets temporary access",
            )
        })
    }
}

/// A write that must wait for other writes, with the version that it requires.
enum LaterWrite {
    Data(Option<Vec<u8>>, i32),
    FinalAcl(Vec<Acl<'static>>, i32),
    Delete(i32),
}

struct UnfinishedParent {
    path: String,
    counter: u32,
    last: Option<LaterWrite>,
}

enum WriteKind {
    Create,
    Data,
    /// The data follows only once the ACL protects it.
    Acl(Option<LaterWrite>),
    Last,
}

#[derive(Default)]
pub(super) struct SubtreeWriter {
    identity: ShellIdentity,
    /// Unfinished ancestors of the current node, from the root.
    ancestors: Vec<UnfinishedParent>,
    /// Unfinished parents whose children have all been submitted.
    submitted: Vec<UnfinishedParent>,
    /// The paths that may have the extra entry on the server.
    with_extra_entry: BTreeSet<String>,
    in_flight: VecDeque<(String, PendingReply, WriteKind)>,
    in_flight_bytes: usize,
    /// The number of nodes whose data the server has acknowledged.
    pub(super) written: u64,
    /// If set, it receives the nodes that another client has changed first. Otherwise such a node is an error.
    pub(super) conflicts: Option<BTreeSet<String>>,
}

/// Fails if the parent of `root` is missing. A parent that may not be read may still take children.
pub(super) fn require_parent(shell: &Shell, root: &str, advice: &str) -> CommandResult {
    match path::split(root) {
        Some((parent, _)) if matches!(shell.client().exists(parent, false), Ok(None)) => {
            Err(CommandError::invalid(format!("Node does not exist: {parent}\n{advice}")))
        }
        _ => Ok(()),
    }
}

impl SubtreeWriter {
    pub(super) fn new(shell: &Shell) -> Self {
        Self { identity: ShellIdentity::of(shell), ..Self::default() }
    }

    /// Submits a node. Nodes must come depth first, parents before their children.
    pub(super) fn write(&mut self, shell: &Shell, node: &TargetNode<'_>) -> CommandResult {
        let TargetNode { ref path, data, counter, change, .. } = *node;
        while let Some(parent) = self.ancestors.pop_if(|parent| path::relative(&parent.path, path).is_none())
        {
            self.submitted.push(parent);
        }
        if self.in_flight.len() + self.submitted.len() >= BATCH_NODES || self.in_flight_bytes >= BATCH_BYTES {
            shell.check_interrupt()?;
            self.finish_submitted(shell)?;
        }
        shell.client().wait_connected(Duration::ZERO).at(path)?;
        let (version, aversion) = node.expected.map_or((-1, -1), |stat| (stat.version, stat.aversion));
        let extra = node.extra_entries(shell, &self.identity)?;
        let final_acl = |version| Some(LaterWrite::FinalAcl(node.acl.to_vec(), version));
        let last = match change {
            NodeChange::Delete => Some(LaterWrite::Delete(version)),
            NodeChange::Finish { .. } => final_acl(aversion),
            _ if extra.is_empty() => None,
            NodeChange::Create(_) => final_acl(0),
            NodeChange::Update { .. } => final_acl(node.expected.map_or(-1, |_| aversion.wrapping_add(1))),
        };
        self.with_extra_entry.extend(matches!(last, Some(LaterWrite::FinalAcl(..))).then(|| path.clone()));
        if last.is_some() || counter > 0 {
            self.ancestors.push(UnfinishedParent { path: path.clone(), counter, last });
        }
        let acl = [node.acl, &extra].concat();
        let sets_acl = matches!(change, NodeChange::Update { acl: true, .. });
        let mut set_data = node.sets_data().then(|| LaterWrite::Data(data.map(<[u8]>::to_vec), version));
        self.in_flight_bytes += data.map_or(0, <[u8]>::len);
        if let Some(write) = set_data.take_if(|_| {
            !sets_acl || extra.is_empty() && self.identity.lacks(shell, &acl, Perms::WRITE).is_some()
        }) {
            self.submit_later(shell, path, write);
        }
        if let NodeChange::Create(mode) = change {
            self.submit(shell, path, mode.request(path, data, &acl), WriteKind::Create);
        } else if sets_acl {
            let request = SetAclRequest { path: path.into(), acl: Some(acl), version: aversion };
            self.submit(shell, path, Request::SetAcl(request), WriteKind::Acl(set_data));
        }
        Ok(())
    }

    /// Finishes all parents after the last node.
    pub(super) fn finish(&mut self, shell: &Shell) -> CommandResult {
        self.submitted.extend(self.ancestors.drain(..).rev());
        self.finish_submitted(shell)?;
        self.settle(shell)
    }

    /// After a failure, removes the extra ACL entries as far as the server can be reached.
    pub(super) fn abandon(&mut self, shell: &Shell) {
        self.submitted.extend(self.ancestors.drain(..).rev());
        // The caller reports the first failure.
        let _ = self.settle(shell);
        if shell.client().wait_connected(Duration::ZERO).is_ok() {
            self.submit_last_writes(shell);
        }
        let _ = self.settle(shell);
    }

    /// After an interrupt, removes the extra ACL entries that the next run does not need.
    pub(super) fn suspend(&mut self, shell: &Shell) {
        if self.settle(shell).is_ok() {
            self.ancestors.clear();
            self.submitted.retain(|parent| parent.counter == 0);
            self.abandon(shell);
        }
    }

    /// Lists the nodes that keep the extra ACL entry after a failure.
    pub(super) fn warn_of_extra_entries(&self, shell: &mut Shell) {
        let paths: String = self.with_extra_entry.iter().map(|path| format!("\n  {path}")).collect();
        if !paths.is_empty() {
            shell.output.note(&format!(
                "Warning: a temporary ACL entry may still let this login administer these nodes. Complete the command, or \
                 remove the entry with setAcl:{paths}"
            ));
        }
    }

    fn finish_submitted(&mut self, shell: &Shell) -> CommandResult {
        // A final ACL may forbid a second attempt, so the children must be acknowledged first.
        self.settle(shell)?;
        for parent in self.submitted.iter().filter(|parent| parent.counter > 0) {
            match sequence::raise(shell, &parent.path, parent.counter) {
                Err(error) if self.conflicts.is_some() && is_conflict(&error) => {}
                raised => raised?,
            }
        }
        self.submit_last_writes(shell);
        Ok(())
    }

    fn submit_last_writes(&mut self, shell: &Shell) {
        for UnfinishedParent { path, last, .. } in mem::take(&mut self.submitted) {
            if let Some(write) = last
                .filter(|last| matches!(last, LaterWrite::Delete(_)) || self.with_extra_entry.contains(&path))
            {
                self.submit_later(shell, &path, write);
            }
        }
    }

    fn submit_later(&mut self, shell: &Shell, name: &str, write: LaterWrite) {
        let path = name.into();
        let (request, kind) = match write {
            LaterWrite::Data(ref data, version) => {
                (Request::SetData(SetDataRequest { path, data: data.as_deref(), version }), WriteKind::Data)
            }
            LaterWrite::FinalAcl(acl, version) => {
                (Request::SetAcl(SetAclRequest { path, acl: Some(acl), version }), WriteKind::Last)
            }
            LaterWrite::Delete(version) => (Request::Delete(PathVersion { path, version }), WriteKind::Last),
        };
        self.submit(shell, name, request, kind);
    }

    fn submit(&mut self, shell: &Shell, path: &str, request: Request<'_>, kind: WriteKind) {
        self.in_flight.push_back((path.to_owned(), shell.client().submit(request), kind));
    }

    /// Waits for all requests, and returns the first failure.
    fn settle(&mut self, shell: &Shell) -> CommandResult {
        let mut outcome = Ok(());
        self.in_flight_bytes = 0;
        while let Some((path, pending, kind)) = self.in_flight.pop_front() {
            let done = shell.client().wait(pending).and_then(|response| response.done()).at(&path);
            match (kind, done.as_ref().map_err(CommandError::code)) {
                (WriteKind::Create | WriteKind::Data, Ok(())) => self.written += 1,
                (WriteKind::Acl(Some(data)), Ok(())) if outcome.is_ok() => {
                    self.submit_later(shell, &path, data)
                }
                // After a refusal, the node does not have the ACL with the extra entry.
                (WriteKind::Last, Ok(()))
                | (WriteKind::Create | WriteKind::Acl(_) | WriteKind::Last, Err(Some(_))) => {
                    self.with_extra_entry.remove(&path);
                }
                _ => {}
            }
            match &mut self.conflicts {
                Some(conflicts) if done.as_ref().is_err_and(is_conflict) => conflicts.extend([path]),
                _ => outcome = outcome.and(done),
            }
        }
        outcome
    }
}

fn is_conflict(error: &CommandError) -> bool {
    error.code().is_some_and(|code| CONFLICTS.contains(&code))
}
