//! The counter from which a parent numbers its sequential children.
//!
//! It counts the children that were ever created. A zkfast leader lets one create raise it to any value.
//! Under other leaders it rises in *steps*, each of which creates and deletes a child. Both happen in one
//! multi, so no reader sees that child and no interruption leaves it behind.

use super::{error::CommandError, state::Shell, syntax::Invocation};
use zkfast_client::path;
use zkfast_wire::{
    Acl, OpCode, Request, Stat,
    request::{CreateRequest, PathVersion},
    restoring::counter_entry,
};

const DIGITS: usize = 10;
/// The default of `-counter-max`. Each step is logged, and a name that ends in a Unix time would take over a billion steps.
pub(super) const COUNTER_MAX: u32 = 10_000_000;
/// Bytes of the steps that are in flight together: few enough not to delay other clients.
pub(super) const STEP_BYTES_MAX: usize = 64 << 10;
/// Bytes of a create and a delete in a multi, without their paths.
const STEP_OVERHEAD_BYTES: usize = 65;

/// The sequence number at the end of `name`, plus 1. `None` if the name has none.
pub(super) fn counter_after_name(name: &str) -> Option<u32> {
    let digits = name.get(name.len().checked_sub(DIGITS)?..)?;
    let number: i32 = digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok())??;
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

/// A multi of as many of the `steps_left` as fit into `bytes_left`, and at least one. Lowers both. `None` if
/// no bytes are left.
pub(super) fn take_steps(
    chroot: &str,
    parent: &str,
    steps_left: &mut u32,
    bytes_left: &mut usize,
) -> Option<Request<'static>> {
    if *bytes_left == 0 {
        return None;
    }
    let child = temporary_child(parent);
    let step_bytes = 2 * (chroot.len() + child.len()) + STEP_OVERHEAD_BYTES;
    let steps = (*bytes_left / step_bytes).max(1).min(*steps_left as usize);
    *steps_left -= steps as u32;
    *bytes_left = bytes_left.saturating_sub(steps * step_bytes);
    Some(Request::Multi((0..steps).flat_map(|_| create_and_delete(&child, vec![Acl::OPEN])).collect()))
}
