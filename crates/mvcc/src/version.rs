//! A version: a znode's data, ACL and mutable stat fields from one transaction on.
//!
//! ```text
//! Version, 32 bytes | AclPointer, 8 bytes, unless the ACL is open | data | Extension, 12 bytes, rarely
//! ```
//! A version has the same size whether it was created, set or loaded. So a set of equal length takes a block
//! of the size that it frees, and overwriting a tree does not make it grow. The access rules of
//! [`crate::records`] apply.

use crate::{
    acl::{AclList, NodeAcl, OPEN_LIST},
    heap::Heap,
};
use std::{
    num::NonZeroU32,
    ptr::{self, NonNull},
    sync::{
        Arc,
        atomic::{AtomicPtr, Ordering},
    },
};
use zkfast_wire::{Acl, StatPersisted, Zxid};

/// The first view of a version that came from a snapshot: every view sees it.
pub(crate) const ALL_VIEWS: i64 = i64::MIN;

/// The header of a version's block.
#[repr(C)]
pub(crate) struct Version {
    /// The first view that sees it, unless it is [`LOADED`]. Also the mzxid, unless it is [`EXTENDED`].
    zxid: i64,
    pub(crate) older: AtomicPtr<Version>,
    mtime_ms: i64,
    version: i32,
    /// Bytes of data, and the flags below.
    length_and_flags: u32,
}

const _: () = assert!(size_of::<Version>() == 32);

/// An `Arc` turned into a pointer.
type AclPointer = *const AclList;

/// The most bytes before the data.
pub(crate) const DATA_OFFSET_MAX: usize = data_offset(HAS_ACL);

/// An [`Extension`] follows the data.
const EXTENDED: u32 = 1 << 31;
/// The version came from a snapshot, and no view is too old for it.
const LOADED: u32 = 1 << 30;
/// An [`AclPointer`] precedes the data.
const HAS_ACL: u32 = 1 << 29;
const LENGTH_MASK: u32 = HAS_ACL - 1;

/// Stat fields that a version stores only if its aversion is not 0, or the server has rewritten its data.
#[repr(C, packed)]
#[derive(Clone, Copy)]
struct Extension {
    mzxid: i64,
    aversion: i32,
}

const NULL_DATA_LENGTH: u32 = LENGTH_MASK;

/// The stat fields that setData and setACL change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct MutableStat {
    pub(crate) mzxid: i64,
    pub(crate) mtime_ms: i64,
    pub(crate) version: i32,
    pub(crate) aversion: i32,
}

impl MutableStat {
    /// The fields of a new znode.
    #[inline]
    pub(crate) const fn initial(czxid: Zxid, ctime_ms: i64) -> Self {
        Self { mzxid: czxid.0, mtime_ms: ctime_ms, version: 0, aversion: 0 }
    }

    #[inline]
    pub(crate) const fn of(stat: &StatPersisted) -> Self {
        Self { mzxid: stat.mzxid.0, mtime_ms: stat.mtime_ms, version: stat.version, aversion: stat.aversion }
    }
}

#[inline(always)]
const fn data_offset(flags: u32) -> usize {
    size_of::<Version>() + if flags & HAS_ACL == 0 { 0 } else { size_of::<AclPointer>() }
}

#[inline(always)]
const fn block_bytes(data_bytes: usize, flags: u32) -> usize {
    data_offset(flags) + data_bytes + if flags & EXTENDED == 0 { 0 } else { size_of::<Extension>() }
}

impl Version {
    /// A version for the views from `first_view` on, which is not linked anywhere yet.
    #[inline(always)]
    pub(crate) fn allocate(
        heap: &mut Heap,
        first_view: i64,
        acl: NodeAcl,
        MutableStat { mzxid, mtime_ms, version, aversion }: MutableStat,
        data: Option<&[u8]>,
    ) -> NonNull<Self> {
        let bytes = data.unwrap_or_default();
        assert!(bytes.len() < NULL_DATA_LENGTH as usize, "data is bounded by jute.maxbuffer");
        let is_loaded = first_view == ALL_VIEWS;
        let zxid = if is_loaded { mzxid } else { first_view };
        let is_extended = zxid != mzxid || aversion != 0;
        let mut length_and_flags = data.map_or(NULL_DATA_LENGTH, |data| data.len() as u32);
        length_and_flags |= if is_loaded { LOADED } else { 0 };
        length_and_flags |= if is_extended { EXTENDED } else { 0 };
        length_and_flags |= if acl.is_some() { HAS_ACL } else { 0 };
        let block = heap.allocate(block_bytes(bytes.len(), length_and_flags)).cast::<Self>();
        // SAFETY: the block is ours alone, aligned to 8, and has space for all parts.
        unsafe {
            block.write(Self { zxid, older: AtomicPtr::default(), mtime_ms, version, length_and_flags });
            if let Some(list) = acl {
                block.add(1).cast::<AclPointer>().write(Arc::into_raw(list));
            }
            let data_start = block.cast::<u8>().add(data_offset(length_and_flags));
            if is_extended {
                data_start.add(bytes.len()).cast::<Extension>().write(Extension { mzxid, aversion });
            }
            ptr::copy_nonoverlapping(bytes.as_ptr(), data_start.as_ptr(), bytes.len());
        }
        block
    }

    /// # Safety
    /// `version` came from [`Version::allocate`] with this heap, is freed once, and is unreachable.
    #[inline(always)]
    pub(crate) unsafe fn free(heap: &mut Heap, version: *mut Self) {
        // SAFETY: guaranteed by the caller; the pointer of the list came from `Arc::into_raw`.
        unsafe {
            if let Some(list) = Self::acl_pointer(version) {
                drop(Arc::from_raw(list));
            }
            heap.free(version, (*version).bytes());
        }
    }

    /// The transaction that created the version, or [`ALL_VIEWS`].
    #[inline]
    pub(crate) fn zxid(&self) -> i64 {
        if self.length_and_flags & LOADED == 0 { self.zxid } else { ALL_VIEWS }
    }

    /// Whether `view` is too old for this version.
    #[inline(always)]
    pub(crate) fn is_after(&self, view: i64) -> bool {
        self.zxid > view && self.length_and_flags & LOADED == 0
    }

    /// The address of the next older version, which may be freed. Use it only for prefetching.
    #[inline]
    pub(crate) fn older_address(&self) -> *const Self {
        self.older.load(Ordering::Relaxed)
    }

    /// The size of the version's block, if freeing that block is all that [`Version::free`] would do.
    #[inline(always)]
    pub(crate) fn bytes_if_acl_open(&self) -> Option<NonZeroU32> {
        NonZeroU32::new(self.bytes() as u32).filter(|_| self.length_and_flags & HAS_ACL == 0)
    }

    /// The size of the version's block.
    #[inline(always)]
    pub(crate) fn bytes(&self) -> usize {
        block_bytes(self.data_bytes(), self.length_and_flags)
    }

    #[inline(always)]
    fn length(&self) -> Option<usize> {
        let length = self.length_and_flags & LENGTH_MASK;
        (length != NULL_DATA_LENGTH).then_some(length as usize)
    }

    #[inline(always)]
    pub(crate) fn data_bytes(&self) -> usize {
        self.length().unwrap_or(0)
    }

    /// # Safety
    /// `version` came from [`Version::allocate`] and is not freed during `'a`.
    #[inline]
    pub(crate) unsafe fn data<'a>(version: *const Self) -> Option<&'a [u8]> {
        // SAFETY: the data follows in the same block, is never written after `allocate`, and has this length.
        unsafe {
            let start = version.cast::<u8>().add(data_offset((*version).length_and_flags));
            Some(std::slice::from_raw_parts(start, (*version).length()?))
        }
    }

    /// # Safety
    /// `version` came from [`Version::allocate`] and is not freed.
    #[inline(always)]
    pub(crate) unsafe fn mutable_stat(version: *const Self) -> MutableStat {
        // SAFETY: guaranteed by the caller.
        let header = unsafe { &*version };
        let Extension { mzxid, aversion } = match header.length_and_flags & EXTENDED {
            0 => Extension { mzxid: header.zxid, aversion: 0 },
            // SAFETY: a version with the flag has the extension after its data.
            _ => unsafe { version.byte_add(header.bytes()).cast::<Extension>().sub(1).read() },
        };
        MutableStat { mzxid, mtime_ms: header.mtime_ms, version: header.version, aversion }
    }

    /// `None` for the open list.
    ///
    /// # Safety
    /// `version` came from [`Version::allocate`] and is not freed.
    #[inline(always)]
    unsafe fn acl_pointer(version: *const Self) -> Option<AclPointer> {
        // SAFETY: a version with the flag has the pointer after its header.
        unsafe {
            ((*version).length_and_flags & HAS_ACL != 0).then(|| version.add(1).cast::<AclPointer>().read())
        }
    }

    /// The entries of the ACL.
    ///
    /// # Safety
    /// `version` came from [`Version::allocate`] and is not freed during `'a`.
    #[inline]
    pub(crate) unsafe fn acl<'a>(version: *const Self) -> &'a [Acl<'static>] {
        // SAFETY: a version owns its list.
        unsafe { Self::acl_list(version) }.map_or(&OPEN_LIST, |list| &list.entries)
    }

    /// `None` for the open ACL.
    ///
    /// # Safety
    /// `version` came from [`Version::allocate`] and is not freed during `'a`.
    #[inline]
    pub(crate) unsafe fn acl_list<'a>(version: *const Self) -> Option<&'a AclList> {
        // SAFETY: a version owns its list.
        unsafe { Some(&*Self::acl_pointer(version)?) }
    }

    /// A new reference to the list.
    ///
    /// # Safety
    /// `version` came from [`Version::allocate`] and is not freed.
    #[inline]
    pub(crate) unsafe fn node_acl(version: *const Self) -> NodeAcl {
        // SAFETY: the pointer came from `Arc::into_raw` and the version holds one count.
        unsafe {
            let acl = Self::acl_pointer(version)?;
            Arc::increment_strong_count(acl);
            Some(Arc::from_raw(acl))
        }
    }
}
