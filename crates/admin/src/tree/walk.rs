//! A walk over a subtree of any width and depth, which stores only the path of its position.

use super::Visitor;
use crate::guard::Denial;
use std::ops::ControlFlow;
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
}

impl Visitor {
    /// Visits `top` and all znodes below it, each parent before its children, until `visit` breaks. It also
    /// visits the znodes below one that is denied, whose names `visit` must not show.
    pub(crate) fn walk<B>(
        &mut self,
        top: &str,
        mut visit: impl FnMut(NodeRef<'_>, ReadAccess) -> ControlFlow<B>,
    ) -> Result<ControlFlow<B>, Denial> {
        let mut position = top.to_owned();
        loop {
            self.proceed()?;
            let Some((top, mut node)) = self.reader.node(top).zip(self.reader.node(&position)) else {
                return Ok(ControlFlow::Continue(()));
            };
            for _ in 0..CHUNK_ZNODES {
                let flow = visit(node, self.read_access(node));
                let Some(next) = node.next_in_walk(top).filter(|_| flow.is_continue()) else {
                    return Ok(flow);
                };
                node = next;
            }
            node.path().clone_into(&mut position);
        }
    }

    fn read_access(&self, node: NodeRef<'_>) -> ReadAccess {
        if acl::allowed(node.acl(), Perms::READ, &[]) {
            ReadAccess::Everybody
        } else if self.may(node, Perms::READ) {
            ReadAccess::Granted
        } else {
            ReadAccess::Denied
        }
    }
}
