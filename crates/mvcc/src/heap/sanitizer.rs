//! Marks the heap's free memory for AddressSanitizer. In other builds these functions do nothing.
#![cfg_attr(not(asan), expect(unused_variables))]

use std::ptr::NonNull;

// These functions change only the sanitizer's own tables.
#[cfg(asan)]
unsafe extern "C" {
    safe fn __asan_poison_memory_region(start: NonNull<u8>, bytes: usize);
    safe fn __asan_unpoison_memory_region(start: NonNull<u8>, bytes: usize);
    safe fn __lsan_register_root_region(start: NonNull<u8>, bytes: usize);
    safe fn __lsan_unregister_root_region(start: NonNull<u8>, bytes: usize);
}

/// From now on, an access to these bytes is reported.
#[inline(always)]
pub(super) fn poison(start: NonNull<u8>, bytes: usize) {
    #[cfg(asan)]
    __asan_poison_memory_region(start, bytes);
}

#[inline(always)]
pub(super) fn unpoison(start: NonNull<u8>, bytes: usize) {
    #[cfg(asan)]
    __asan_unpoison_memory_region(start, bytes);
}

/// Poisons a new region. The leak check searches it, because records point to ACLs and large values.
pub(super) fn add_region(start: NonNull<u8>, bytes: usize) {
    poison(start, bytes);
    #[cfg(asan)]
    __lsan_register_root_region(start, bytes);
}

pub(super) fn remove_region(start: NonNull<u8>, bytes: usize) {
    unpoison(start, bytes);
    #[cfg(asan)]
    __lsan_unregister_root_region(start, bytes);
}
