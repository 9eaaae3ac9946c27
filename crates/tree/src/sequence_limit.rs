//! Refuses a sequential create when its parent's counter is used up (T7).
//!
//! Every create raises the parent's counter, which stops at 2147483647. Apache then gives that number to each
//! further child, and negative numbers to creates that follow a pending one (`PrepRequestProcessor`), so
//! every contender for a lock finds itself first. The tree does not record whether 2147483647 was issued, so
//! the last number here is 2147483646. Only a leader checks this: any logged name is applied.

use crate::Tree;
use zkfast_wire::ErrorCode;

/// The most parents whose refusals are kept until they are reported.
const PARENTS_MAX: usize = 16;

/// Whether a parent with this stored cversion has a number left. A negative one can come from a snapshot.
#[inline(always)]
pub(crate) fn has_number_left(counter: i32) -> bool {
    (0..i32::MAX).contains(&counter)
}

impl Tree {
    /// Counts a refusal, and returns its code.
    ///
    /// Every client knows BadArguments, and none retries it. Recipes retry NodeExists or take it for success,
    /// and Java clients before 3.7 do not know QuotaExceeded.
    #[cold]
    pub(crate) fn refuse_sequential(&mut self, parent: &str) -> ErrorCode {
        if let Some((_, count)) = self.refused_sequentials.iter_mut().find(|(path, _)| path == parent) {
            *count += 1;
        } else if self.refused_sequentials.len() < PARENTS_MAX {
            self.refused_sequentials.push((parent.to_owned(), 1));
        }
        ErrorCode::BAD_ARGUMENTS
    }

    /// The parents whose used-up counters have refused creates since the last call, and how many each.
    pub fn take_refused_sequentials(&mut self) -> Vec<(String, u64)> {
        std::mem::take(&mut self.refused_sequentials)
    }
}
