//! Lends free memory to the replies of large batch reads: a multiRead, or one of Keeper's lists.
//!
//! A reply above [`limits::multi_read_bytes`] would fill its core's pool, and delay or disconnect other clients. It borrows from an
//! allowance of the whole server instead. The allowance shrinks as the tree grows, and `stalls` then closes the borrowers.

use super::{blocks::Loan, context::CoreContext};
use std::sync::atomic::Ordering::Relaxed;
use zkfast_config::limits;
use zkfast_wire::ErrorCode;

/// A core copies a reply in one turn, and a frame's length has 31 bits.
const REPLY_BYTES_MAX: usize = 1 << 30;

/// The children that one multiRead may list. Each costs a cache miss, so 1 GiB of names would stop the core for many seconds.
pub(super) const NAMES_MAX: usize = 4 << 20;

/// The error of a read whose reply does not fit.
pub(super) const TOO_LARGE: ErrorCode = ErrorCode::MARSHALLING_ERROR;

/// The bytes that all loans together may have. Half of the tree's unused memory is left for its growth until the next sweep.
fn allowance_bytes(context: &CoreContext) -> usize {
    let budget = context.config.buffers.budget;
    let unused = budget.tree_bytes().saturating_sub(context.registry().pipeline().memory.tree_bytes.get());
    (budget.limit_bytes().unwrap_or(0) / 16 + unused / 2) as usize
}

/// Whether the tree needs memory that is lent.
pub(super) fn is_overdrawn(context: &CoreContext) -> bool {
    context.shared.lent_bytes.load(Relaxed) > allowance_bytes(context)
}

/// Counts the results of one read, and borrows their memory once they are large.
pub(super) struct ReplyBudget<'a> {
    context: &'a CoreContext,
    used_bytes: usize,
    granted_bytes: usize,
    loan: Option<Loan>,
}

impl<'a> ReplyBudget<'a> {
    pub(super) fn new(context: &'a CoreContext) -> Self {
        let granted_bytes = limits::multi_read_bytes(context.config.frame_bytes_limit);
        Self { context, used_bytes: 0, granted_bytes, loan: None }
    }

    /// Makes sure that `bytes` more fit.
    pub(super) fn reserve(&mut self, bytes: usize) -> Result<(), ErrorCode> {
        let wanted = self.used_bytes + bytes;
        if wanted <= self.granted_bytes { Ok(()) } else { self.borrow(wanted) }
    }

    /// Counts `bytes` more, if they fit.
    pub(super) fn take(&mut self, bytes: usize) -> Result<(), ErrorCode> {
        self.reserve(bytes).map(|()| self.used_bytes += bytes)
    }

    #[cold]
    fn borrow(&mut self, wanted: usize) -> Result<(), ErrorCode> {
        let loan = self.loan.get_or_insert_with(|| Loan::new(self.context.shared.lent_bytes.clone()));
        if wanted > REPLY_BYTES_MAX || !loan.raise_to(wanted, allowance_bytes(self.context)) {
            return Err(TOO_LARGE);
        }
        self.granted_bytes = wanted;
        Ok(())
    }

    /// The loan, which must live as long as the reply.
    pub(super) fn into_loan(self) -> Option<Loan> {
        self.loan
    }
}
