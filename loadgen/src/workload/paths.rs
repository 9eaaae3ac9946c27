//! The paths of the znodes that a load creates, watches and lists. [`keys`](crate::workload::keys) has the
//! paths of those that it reads and sets. Each function appends to a request's buffer, so nothing is
//! allocated.

use crate::workload::keys::put_digits;

/// Appends the path of node `number` that connection `link` creates.
pub(crate) fn put_created_path(root: &str, link: u64, number: u64, out: &mut Vec<u8>) {
    put_below(root, "/created/c", out);
    put_numbers(link, number, 9, out);
}

/// Appends the path of a sequential node, without its number.
pub(crate) fn put_sequence_path(root: &str, out: &mut Vec<u8>) {
    put_below(root, "/sequence/s-", out);
}

/// Appends the path of the ephemeral node `number` of connection `link`.
pub(crate) fn put_ephemeral_path(root: &str, link: u64, number: u64, out: &mut Vec<u8>) {
    put_below(root, "/ephemeral/e", out);
    put_numbers(link, number, 9, out);
}

/// Appends the path of node `slot` of those that connection `link` alone watches.
pub(crate) fn put_watched_path(root: &str, link: u64, slot: u64, out: &mut Vec<u8>) {
    put_below(root, "/watched/w", out);
    put_numbers(link, slot, 3, out);
}

/// Appends the path of the node whose children are listed.
pub(crate) fn put_list_path(root: &str, out: &mut Vec<u8>) {
    put_below(root, "/list", out);
}

/// Appends the path of child `number` that connection `link` adds to the list.
pub(crate) fn put_churned_path(root: &str, link: u64, number: u64, out: &mut Vec<u8>) {
    put_below(root, "/list/e", out);
    put_numbers(link, number, 9, out);
}

#[inline]
fn put_below(root: &str, rest: &str, out: &mut Vec<u8>) {
    out.extend_from_slice(root.as_bytes());
    out.extend_from_slice(rest.as_bytes());
}

/// Appends the numbers of the connection and of its znode, as in `00007-012`.
#[inline]
fn put_numbers(link: u64, number: u64, digits: usize, out: &mut Vec<u8>) {
    put_digits(link, 5, out);
    out.push(b'-');
    put_digits(number, digits, out);
}
