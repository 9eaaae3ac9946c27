//! The size classes: the block sizes to which the heap rounds a record up. A *span* is a run of pages that
//! holds the blocks of one class.

use super::region::PAGE_BYTES;

/// The largest block. A larger record gets an extent, and needs no compaction.
pub(super) const BLOCK_BYTES_MAX: usize = 64 << 10;
const BLOCK_BYTES_MIN: usize = 32;

/// A span holds at least this many blocks.
const SPAN_BLOCKS_MIN: usize = 8;
pub(super) const SPAN_BLOCKS_MAX: usize = PAGE_BYTES / BLOCK_BYTES_MIN;

/// Up to this size, a table gives the class.
const TABLE_BYTES_MAX: usize = 2048;

pub(super) const CLASSES: usize = {
    let (mut count, mut bytes) = (1, BLOCK_BYTES_MIN);
    while bytes < BLOCK_BYTES_MAX {
        bytes = next_size(bytes);
        count += 1;
    }
    count
};

/// The block size of each class, ascending.
pub(super) static BLOCK_BYTES: [usize; CLASSES] = {
    let (mut sizes, mut class) = ([BLOCK_BYTES_MIN; CLASSES], 1);
    while class < CLASSES {
        sizes[class] = next_size(sizes[class - 1]);
        class += 1;
    }
    sizes
};

/// The class for each number of 8-byte words.
static CLASS_OF_WORDS: [u8; TABLE_BYTES_MAX / 8 + 1] = {
    let (mut table, mut words, mut class) = ([0; _], 0, 0);
    while words < table.len() {
        if 8 * words > BLOCK_BYTES[class] {
            class += 1;
        }
        table[words] = class as u8;
        words += 1;
    }
    table
};

const fn next_size(bytes: usize) -> usize {
    match bytes {
        ..256 => bytes + 8,
        256..512 => bytes + 16,
        _ => {
            // Grow by about 8 %, and then spread the space that would be left at the span's end over its
            // blocks.
            let wanted = bytes + bytes / 12;
            let span_bytes = span_pages(wanted) * PAGE_BYTES;
            span_bytes / (span_bytes / wanted) / 16 * 16
        }
    }
}

/// The pages in a span of such blocks: a power of two.
pub(super) const fn span_pages(block_bytes: usize) -> usize {
    (block_bytes * SPAN_BLOCKS_MIN).div_ceil(PAGE_BYTES).next_power_of_two()
}

/// The smallest class that holds `bytes`, or [`CLASSES`] above [`BLOCK_BYTES_MAX`].
#[inline(always)]
pub(super) fn class_of(bytes: usize) -> usize {
    if bytes <= TABLE_BYTES_MAX { CLASS_OF_WORDS[(bytes + 7) >> 3].into() } else { search(bytes) }
}

#[inline(never)]
fn search(bytes: usize) -> usize {
    BLOCK_BYTES.partition_point(|size| *size < bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_size_gets_a_close_and_aligned_class() {
        for bytes in BLOCK_BYTES_MIN..=BLOCK_BYTES_MAX {
            assert_eq!(class_of(bytes), search(bytes));
            let block_bytes = BLOCK_BYTES[class_of(bytes)];
            assert!((bytes..bytes + bytes / 6 + 16).contains(&block_bytes), "{bytes} in {block_bytes}");
            assert!(block_bytes.is_multiple_of(if bytes.is_multiple_of(16) { 16 } else { 8 }));
        }
        assert_eq!(class_of(BLOCK_BYTES_MAX + 1), CLASSES);
    }
}
