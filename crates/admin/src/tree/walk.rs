//! A walk over a subtree of any width and depth, which stores only the path of its position.

use super::Visitor;
use crate::guard::Denial;
use std::ops::ControlFlow;
use zkfast_client::path;
use zkfast_tree::{NodeRef, acl};
use zkfast_wire::Perms;

/// The walk reports its progress after so many znodes, so that the pipeline never waits for it.
const CHUNK_ZNODES: usize = 256;

/// Who may read a znode.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadAccess {
    Everybody,
    Granted,
    Denied,
    /// An ancestor within the walk is denied, so the visitor must not see even the znode's name.
    BelowDenied,
}

impl Visitor {
    /// Visits `top` and all znodes below it, each parent before its children, until `visit` breaks.
    pub(crate) fn walk<B>(
        &mut self,
        top: &str,
        mut visit: impl FnMut(NodeRef<'_>, ReadAccess) -> ControlFlow<B>,
    ) -> Result<ControlFlow<B>, Denial> {
        let (mut position, mut denied_path) = (top.to_owned(), None);
        loop {
            self.keep_reader_active()?;
            let Some((top, mut node)) = self.reader.node(top).zip(self.reader.node(&position)) else {
                return Ok(ControlFlow::Continue(()));
            };
            for _ in 0..CHUNK_ZNODES {
                let flow = visit(node, self.read_access(node, &mut denied_path));
                let Some(next) = node.next_in_walk(top).filter(|_| flow.is_continue()) else {
                    return Ok(flow);
                };
                node = next;
            }
            node.path().clone_into(&mut position);
        }
    }

    /// `denied_path` is the last denied znode of the walk, and is updated.
    fn read_access(&self, node: NodeRef<'_>, denied_path: &mut Option<String>) -> ReadAccess {
        if denied_path.as_ref().is_some_and(|denied| path::relative(denied, node.path()).is_some()) {
            ReadAccess::BelowDenied
        } else if acl::allowed(node.acl(), Perms::READ, &[]) {
            ReadAccess::Everybody
        } else if self.may(node, Perms::READ) {
            ReadAccess::Granted
        } else {
            node.path().clone_into(denied_path.get_or_insert_default());
            ReadAccess::Denied
        }
    }
}
