//! Reads the server's nodes at the paths of a window of saved nodes, whatever their parents are.
//!
//! One round trip reads all ACLs and stats. Those give the sizes of the data and of the lists of children,
//! which follow in as few round trips as [`WINDOW_BYTES`] allows.

use crate::shell::{
    error::{AtPath, CommandError},
    state::Shell,
    writer::{WINDOW_BYTES, read_acls},
};
use std::collections::VecDeque;
use zkfast_client::{ClientError, PendingReply, path};
use zkfast_wire::{Acl, ErrorCode, Request, Stat, request::PathWatch};

/// An estimate of the bytes of a child in its parent's list.
const NAME_BYTES: usize = 64;

/// A node on the server. A field is `None` or empty if the ACL forbids reading it.
pub(super) struct LiveZnode {
    pub(super) data: Option<Option<Vec<u8>>>,
    pub(super) acl: Option<(Vec<Acl<'static>>, Stat)>,
    pub(super) children: Vec<String>,
}

/// A node that exists, and whose data has not been received.
struct FoundZnode {
    path: String,
    acl: Option<(Vec<Acl<'static>>, Stat)>,
    /// The requests for the data and, if there are any, the children. `None` until they are sent.
    reads: Option<(PendingReply, Option<PendingReply>)>,
}

/// One entry for each path that is left; `None` for a node that does not exist.
pub(super) struct LiveReads(VecDeque<Option<FoundZnode>>);

/// `None` if the node's ACL forbids the read.
fn if_permitted<T>(read: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match read {
        Err(ClientError::Refused(ErrorCode::NO_AUTH)) => Ok(None),
        read => read.map(Some),
    }
}

impl LiveReads {
    /// `paths` come depth first. `missing` is the root of the last subtree that the server lacks, whose nodes
    /// need not be read.
    pub(super) fn new<'p>(
        shell: &Shell,
        paths: impl Iterator<Item = &'p str> + Clone,
        missing: &mut Option<String>,
    ) -> Result<Self, CommandError> {
        let is_missing = |missing: &Option<String>, path: &str| {
            missing.as_ref().is_some_and(|missing| path::relative(missing, path).is_some())
        };
        let unread = paths.clone().take_while(|path| is_missing(missing, path)).count();
        let mut nodes = VecDeque::from_iter((0..unread).map(|_| None));
        let paths = paths.skip(unread);
        for (reply, path) in read_acls(shell, paths.clone()).into_iter().zip(paths) {
            nodes.push_back(match if_permitted(reply) {
                Err(ClientError::Refused(ErrorCode::NO_NODE)) => {
                    if !is_missing(missing, path) {
                        *missing = Some(path.to_owned());
                    }
                    None
                }
                acl => Some(FoundZnode { path: path.to_owned(), acl: acl.at(path)?, reads: None }),
            });
        }
        Ok(Self(nodes))
    }

    /// The node at the next path; `None` if it does not exist.
    pub(super) fn next(&mut self, shell: &Shell) -> Result<Option<LiveZnode>, CommandError> {
        if let Some(Some(FoundZnode { reads: None, .. })) = self.0.front() {
            shell.check_interrupt()?;
            self.submit_reads(shell);
        }
        let Some(Some(FoundZnode { path, acl, reads: Some((data, children)) })) = self.0.pop_front() else {
            return Ok(None);
        };
        let mut client = shell.client();
        let receive = || {
            let data = if_permitted(client.wait(data)?.data())?.map(|(data, _)| data);
            let children = children.map(|list| if_permitted(client.wait(list)?.children())).transpose()?;
            Ok(LiveZnode {
                data,
                acl,
                children: children.flatten().map(|(names, _)| names).unwrap_or_default(),
            })
        };
        match receive() {
            Err(ClientError::Refused(ErrorCode::NO_NODE)) => Ok(None),
            node => node.map(Some).at(&path),
        }
    }

    fn submit_reads(&mut self, shell: &Shell) {
        let (mut client, mut bytes) = (shell.client(), 0);
        for node in self.0.iter_mut().flatten() {
            let stat = node.acl.as_ref().map(|(_, stat)| *stat).unwrap_or_default();
            let read = || PathWatch { path: node.path.as_str().into(), watch: false };
            let data = client.submit(Request::GetData(read()));
            let children = (stat.num_children > 0).then(|| client.submit(Request::GetChildren2(read())));
            node.reads = Some((data, children));
            bytes += stat.data_length.unsigned_abs() as usize;
            bytes += stat.num_children.unsigned_abs() as usize * NAME_BYTES;
            // Without a connection, each further request would try to connect again.
            if bytes >= WINDOW_BYTES || !client.state().is_connected() {
                break;
            }
        }
    }
}
