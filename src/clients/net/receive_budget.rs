//! Divides a client core's memory among the receive buffers of its sockets. It does no I/O.
//!
//! All clients may send at once, also while the server is paused, so the buffers must fit together. Half of
//! the memory is divided equally. The other half is lent to the clients that need more, such as for large
//! values from far away. A buffer never shrinks, so a loan ends with its connection.
//!
//! One read can make the kernel enlarge a buffer by many MiB. So while nothing is left to lend, all buffers
//! are locked at their size, however small they are.

/// One client borrows at most this fraction of what is left.
const LOAN_DIVISOR: usize = 8;

/// All sizes are bytes.
#[derive(Clone, Copy)]
pub(crate) struct ReceiveBudget {
    /// Each socket's share of the half that is divided equally.
    pub(crate) equal_part: usize,
    /// The memory that can still be lent.
    left: usize,
}

impl ReceiveBudget {
    /// The budget before the first measurement.
    pub(crate) const UNLIMITED: Self = Self { equal_part: 0, left: usize::MAX };

    /// `sizes` are those of the core's receive buffers.
    pub(crate) fn new(capacity: usize, sizes: impl Iterator<Item = usize> + Clone) -> Self {
        let equal_part = capacity / 2 / sizes.clone().count().max(1);
        let lent: usize = sizes.map(|bytes| bytes.saturating_sub(equal_part)).sum();
        Self { equal_part, left: (capacity / 2).saturating_sub(lent) }
    }

    /// Whether the kernel may enlarge a buffer of this size. A loan must cover twice the size, or four times
    /// for a locked buffer, so that the lock does not change at every review.
    pub(crate) const fn may_grow(self, bytes: usize, is_locked: bool) -> bool {
        self.left / LOAN_DIVISOR >= bytes * if is_locked { 4 } else { 2 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: idle connections keep a sender's buffer small, or many senders' buffers exceed the memory.
    #[test]
    fn receive_buffers_share_their_capacity() {
        const CAPACITY: usize = 200 << 20;
        const GROWN_BYTES: usize = 10 << 20;
        for (connections, senders, grown) in [(1500, 1, 1..=1), (1500, 1500, 8..=11), (150, 150, 8..=11)] {
            let mut sizes = vec![32 << 10; connections];
            for sender in 0..senders {
                let budget = ReceiveBudget::new(CAPACITY, sizes.iter().copied());
                let may_grow = budget.may_grow(sizes[sender], false);
                sizes[sender] = if may_grow { GROWN_BYTES } else { budget.equal_part };
            }
            assert!(sizes.iter().sum::<usize>() <= CAPACITY + GROWN_BYTES, "{senders}");
            assert!(
                grown.contains(&sizes.iter().filter(|bytes| **bytes == GROWN_BYTES).count()),
                "{senders}"
            );
        }
    }
}
