//! Writes a subtree with pipelined requests, for `import` and `restore`.
//!
//! A parent is finished after its children exist: its sequence counter is raised, and then it gets its final ACL. Until then, an ACL
//! that might forbid these writes has one more entry, for this client.

use super::{
    error::{AtPath, CommandError, CommandResult},
    sequence,
    state::Shell,
};
use std::{collections::BTreeSet, mem, time::Duration};
use zkfast_client::{CreateMode, PendingReply, path};
use zkfast_wire::{
    Acl, Id, Perms, Request,
    request::{SetAclRequest, SetDataRequest},
};

/// Nodes that are in flight together, and the bytes of their data.
pub(super) const BATCH_NODES: usize = 512;
pub(super) const BATCH_BYTES: usize = 4 << 20;

/// The writes that a node needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeChange {
    Create(CreateMode),
    Update { data: bool, acl: bool },
}

impl NodeChange {
    pub(super) const NONE: Self = Self::Update { data: false, acl: false };
}

/// A node as it should be on the server.
pub(super) struct TargetNode<'a> {
    pub(super) path: String,
    pub(super) data: Option<&'a [u8]>,
    pub(super) acl: &'a [Acl<'static>],
    pub(super) has_children: bool,
    /// The lowest number that the next sequential child may get.
    pub(super) counter: u32,
    pub(super) change: NodeChange,
}

struct UnfinishedParent {
    path: String,
    counter: u32,
    /// The final ACL, if the node has the extra entry.
    acl: Option<Vec<Acl<'static>>>,
}

#[derive(PartialEq, Eq)]
enum WriteKind {
    Data,
    Acl,
    FinalAcl,
}

#[derive(Default)]
pub(super) struct SubtreeWriter {
    /// Unfinished ancestors of the current node, from the root.
    ancestors: Vec<UnfinishedParent>,
    /// Unfinished parents whose children have all been submitted.
    submitted: Vec<UnfinishedParent>,
    /// The paths that may have the extra entry on the server.
    with_extra_entry: BTreeSet<String>,
    in_flight: Vec<(String, PendingReply, WriteKind)>,
    in_flight_bytes: usize,
    /// The number of nodes whose data the server has acknowledged.
    pub(super) written: u64,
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

/// The ACL entry that lets this client finish `node`, unless everybody may do that.
pub(super) fn extra_entry(shell: &Shell, node: &TargetNode<'_>) -> Option<Acl<'static>> {
    let anyone = Acl::OPEN.id;
    let is_open = |perms| node.acl.iter().any(|entry| entry.id == anyone && entry.perms.any(perms));
    let may_raise = node.counter == 0 || (is_open(Perms::DELETE) && is_open(Perms::READ));
    if (!node.has_children && node.counter == 0) || (is_open(Perms::CREATE) && may_raise) {
        return None;
    }
    let perms = Perms::CREATE.or(Perms::ADMIN);
    Some(match (shell.session.is_authenticated, node.counter) {
        (true, _) => Acl { perms: Perms::ALL, id: Id::new("auth", "") },
        (false, 0) => Acl { perms, id: anyone },
        (false, _) => Acl { perms: perms.or(Perms::DELETE), id: anyone },
    })
}

impl SubtreeWriter {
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
        let keeps_acl = matches!(change, NodeChange::Update { acl: false, .. });
        let extra = extra_entry(shell, node).filter(|_| !keeps_acl);
        if extra.is_some() || counter > 0 {
            let acl = extra.is_some().then(|| node.acl.to_vec());
            self.ancestors.push(UnfinishedParent { path: path.clone(), counter, acl });
        }
        self.with_extra_entry.extend(extra.is_some().then(|| path.clone()));
        let acl: Vec<_> = node.acl.iter().cloned().chain(extra).collect();
        let request = match change {
            NodeChange::Create(mode) => Some(mode.request(path, data, &acl)),
            NodeChange::Update { data: differs, .. } => {
                differs.then(|| Request::SetData(SetDataRequest { path: path.into(), data, version: -1 }))
            }
        };
        if let Some(request) = request {
            self.in_flight.push((path.clone(), shell.client().submit(request), WriteKind::Data));
            self.in_flight_bytes += data.map_or(0, <[u8]>::len);
        }
        if matches!(change, NodeChange::Update { acl: true, .. }) {
            self.set_acl(shell, path.clone(), acl, WriteKind::Acl);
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
        if shell.client().wait_connected(Duration::ZERO).is_ok() {
            self.set_final_acls(shell);
        }
        // The caller reports the first failure.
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
        let holder = if shell.session.is_authenticated { "this login" } else { "world:anyone" };
        if !paths.is_empty() {
            shell.output.note(&format!(
                "Warning: a temporary ACL entry may still let {holder} administer these nodes. Complete the command, or \
                 remove the entry with setAcl:{paths}"
            ));
        }
    }

    fn finish_submitted(&mut self, shell: &Shell) -> CommandResult {
        // A final ACL may forbid a second attempt, so the children must be acknowledged first.
        self.settle(shell)?;
        for parent in self.submitted.iter().filter(|parent| parent.counter > 0) {
            sequence::raise(shell, &parent.path, parent.counter)?;
        }
        self.set_final_acls(shell);
        Ok(())
    }

    fn set_final_acls(&mut self, shell: &Shell) {
        for parent in mem::take(&mut self.submitted) {
            if let Some(acl) = parent.acl {
                self.set_acl(shell, parent.path, acl, WriteKind::FinalAcl);
            }
        }
    }

    fn set_acl(&mut self, shell: &Shell, path: String, acl: Vec<Acl<'static>>, kind: WriteKind) {
        let request = SetAclRequest { path: path.as_str().into(), acl: Some(acl), version: -1 };
        let pending = shell.client().submit(Request::SetAcl(request));
        self.in_flight.push((path, pending, kind));
    }

    /// Waits for all requests, and returns the first failure.
    fn settle(&mut self, shell: &Shell) -> CommandResult {
        let mut outcome = Ok(());
        self.in_flight_bytes = 0;
        for (path, pending, kind) in self.in_flight.drain(..) {
            let response = shell.client().wait(pending);
            // The extra entry permits this request, so a refusal means that the node does not have it.
            if kind == WriteKind::FinalAcl && response.is_ok() {
                self.with_extra_entry.remove(&path);
            }
            let done = response.and_then(|response| response.done()).at(&path);
            self.written += u64::from(kind == WriteKind::Data && done.is_ok());
            outcome = outcome.and(done);
        }
        outcome
    }
}
