//! The counter from which a parent numbers its sequential children.
//!
//! It counts the children that were ever created. A zkfast leader lets one create raise it to any value.
//! Under other leaders it rises in *steps*, each of which creates and deletes a child. Both happen in one
//! multi, so no reader sees that child and no interruption leaves it behind.

use super::{
    error::{AtPath, CommandError, CommandResult},
    state::Shell,
    syntax::Invocation,
};
use zkfast_client::path;
use zkfast_wire::{
    Acl, OpCode, Request, Stat,
    request::{CreateRequest, PathVersion},
    restoring::counter_entry,
};

const DIGITS: usize = 10;
/// The default of `-counter-max`. Each step is logged, and a name that ends in a Unix time would take over a billion steps.
pub(super) const COUNTER_MAX: u32 = 10_000_000;
/// Bytes of one multi: small enough not to delay other clients.
const MULTI_BYTES: usize = 64 << 10;
/// Bytes of a create and a delete in a multi, without their paths.
const STEP_OVERHEAD_BYTES: usize = 65;

/// The sequence number at the end of `name`, plus 1. `None` if the name has none.
pub(super) fn counter_after_name(name: &str) -> Option<u32> {
    let digits = name.get(name.len().checked_sub(DIGITS)?..)?;
    let number: i32 = digits.parse().ok().filter(|_| digits.bytes().all(|byte| byte.is_ascii_digit()))?;
    Some(number.checked_add(1)?.cast_unsigned())
}

/// Derives the counter from a stat. The cversion that clients see counts creations and deletions (T9), and
/// their difference is the number of children.
pub(super) fn counter_of(stat: &Stat) -> u32 {
    stat.cversion.wrapping_add(stat.num_children).cast_unsigned() / 2
}

/// `-counter-max`: the highest value to which the command raises a counter.
pub(super) fn counter_max_option(invocation: &Invocation) -> Result<Option<u32>, CommandError> {
    invocation.number("counter-max", "an unsigned")
}

pub(super) fn warn_above_limit(shell: &mut Shell, parent: &str, counter: u32) {
    shell.output.note(&format!(
        "The sequence counter of {parent} is not raised to {counter}, so new sequential nodes may sort before its children \
         or reuse numbers, and their creates may fail. \
         If it has had sequential children, add -counter-max {counter}."
    ));
}

pub(super) fn warn_of_steps(shell: &mut Shell, parent: &str) {
    shell.output.note(&format!(
        "Warning: sequence counters, such as that of {parent}, are raised by one create and delete for each \
         number. Stop the clients that create sequential nodes there. One transaction needs a current zkfast \
         as the leader, and the ADMIN permission."
    ));
}

fn temporary_child(parent: &str) -> String {
    path::child(parent, &format!("zkfast-{:08x}", fastrand::u32(..)))
}

fn create_and_delete(child: &str, acl: Vec<Acl<'static>>) -> [Request<'static>; 2] {
    let path = || child.to_owned().into();
    let create = CreateRequest { path: path(), data: None, acl: Some(acl), flags: 0, ttl_ms: None };
    [Request::Create(OpCode::Create, create), Request::Delete(PathVersion { path: path(), version: -1 })]
}

/// The parts of a multi with which a zkfast leader raises the counter of `parent` to at least `counter`.
pub(super) fn raise_at_once(parent: &str, counter: u32) -> [Request<'static>; 2] {
    create_and_delete(&temporary_child(parent), vec![Acl::OPEN, counter_entry(counter)])
}

/// Raises the counter of `parent` to at least `counter`, under any leader.
pub(super) fn raise_in_steps(shell: &Shell, parent: &str, counter: u32) -> CommandResult {
    let child = temporary_child(parent);
    let step_bytes = 2 * (shell.servers.chroot.len() + child.len()) + STEP_OVERHEAD_BYTES;
    let step = |_| create_and_delete(&child, vec![Acl::OPEN]);
    // Unlike exists, getACL works with the admin permission alone.
    let (_, stat) = shell.client().acl(parent).at(parent)?;
    let mut left = counter.saturating_sub(counter_of(&stat)) as usize;
    while left > 0 {
        shell.check_interrupt()?;
        let steps = (MULTI_BYTES / step_bytes).clamp(1, left);
        let multi = Request::Multi((0..steps).flat_map(step).collect());
        shell.client().call(multi).and_then(|response| response.done()).at(parent)?;
        left -= steps;
    }
    Ok(())
}
