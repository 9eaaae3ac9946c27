//! The CPU's prefetch instructions, for any memory. The module `prefetch` uses them for znodes.

use std::ptr;

const LINE_BYTES: usize = 64;

/// At most this much of a record is prefetched. The CPU prefetches the rest of a longer copy by itself.
const PREFETCHED_BYTES_MAX: usize = 1024;

/// The distance from the end of the current item of a buffer to the bytes that are prefetched.
const STREAM_GAP_BYTES: usize = 512;

/// Prefetches the cache line at `address`, which need not be valid. Null costs a page table walk each time.
#[inline(always)]
pub fn prefetch<T>(address: *const T) {
    #[cfg(all(target_arch = "x86_64", not(miri)))]
    // SAFETY: a prefetch reads nothing and cannot fault.
    unsafe {
        std::arch::x86_64::_mm_prefetch::<{ std::arch::x86_64::_MM_HINT_T0 }>(address.cast());
    }
    #[cfg(not(all(target_arch = "x86_64", not(miri))))]
    let _ = address;
}

/// Prefetches a line that will be written. Other cores lose their copies now, instead of during the write.
#[inline(always)]
fn prefetch_exclusive<T>(address: *const T) {
    #[cfg(all(target_arch = "x86_64", not(miri)))]
    // SAFETY: as in `prefetch`. The intrinsic for this instruction needs a target feature that is not stable.
    unsafe {
        std::arch::asm!("prefetchw [{}]", in(reg) address, options(nostack, readonly, preserves_flags));
    }
    #[cfg(not(all(target_arch = "x86_64", not(miri))))]
    let _ = address;
}

/// Calls `fetch` for each line of a range, except perhaps the first, up to [`PREFETCHED_BYTES_MAX`].
#[inline(always)]
fn for_later_lines(start: *const u8, bytes: usize, fetch: impl Fn(*const u8)) {
    // The number of iterations does not depend on the address, so the CPU predicts it. The compiler removes
    // the loop for a constant size.
    let mut offset = bytes.min(PREFETCHED_BYTES_MAX).cast_signed() - 1;
    while offset > 0 {
        fetch(start.wrapping_offset(offset));
        offset -= LINE_BYTES.cast_signed();
    }
}

/// Prefetches a range whose first line is prefetched already.
#[inline(always)]
pub(crate) fn prefetch_rest<T>(start: *const T, bytes: usize) {
    for_later_lines(start.cast(), bytes, prefetch);
}

/// Prefetches bytes that another core has written.
#[inline(always)]
pub fn prefetch_bytes(bytes: &[u8]) {
    prefetch(bytes.as_ptr());
    prefetch_rest(bytes.as_ptr(), bytes.len());
}

/// Prefetches as many bytes as `item` has, starting [`STREAM_GAP_BYTES`] after its end.
#[inline(always)]
fn prefetch_following<T: ?Sized>(item: &T, fetch: impl Fn(*const u8)) {
    let bytes = size_of_val(item);
    for_later_lines(ptr::from_ref(item).cast::<u8>().wrapping_add(bytes + STREAM_GAP_BYTES), bytes, fetch);
}

/// Call this for each item of a buffer that is read in order, with other work in between. The CPU's own
/// prefetcher follows only a few such streams, and stops at each page.
#[inline(always)]
pub fn prefetch_next_read<T: ?Sized>(item: &T) {
    prefetch_following(item, prefetch);
}

/// Like [`prefetch_next_read`], for a buffer that is written in order.
#[inline(always)]
pub fn prefetch_next_write<T: ?Sized>(item: &T) {
    prefetch_following(item, prefetch_exclusive);
}
