//! Asks the kernel how much memory a socket's buffers take. A cgroup is charged for it.
//!
//! `unsafe` here: one call of getsockopt, for an option that neither rustix nor socket2 offers.

use std::os::fd::{AsFd, AsRawFd};

/// Bytes of a socket's queues, with the kernel's overhead.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KernelBuffers {
    /// Received and not read.
    pub(crate) input: usize,
    /// Written and not acknowledged.
    pub(crate) output: usize,
    /// The size of the receive buffer.
    pub(crate) input_max: usize,
}

/// `SO_MEMINFO`. `None` where the kernel lacks it, as some sandboxes do.
pub(crate) fn of(socket: impl AsFd) -> Option<KernelBuffers> {
    let mut values = [0_u32; libc::SK_MEMINFO_WMEM_QUEUED as usize + 1];
    let mut length = size_of_val(&values) as libc::socklen_t;
    let socket = socket.as_fd().as_raw_fd();
    // SAFETY: the kernel writes at most `length` bytes to `values`, and any bytes are valid integers.
    let result = unsafe {
        libc::getsockopt(
            socket,
            libc::SOL_SOCKET,
            libc::SO_MEMINFO,
            values.as_mut_ptr().cast(),
            &raw mut length,
        )
    };
    (result == 0).then(|| KernelBuffers {
        input: values[libc::SK_MEMINFO_RMEM_ALLOC as usize] as usize,
        output: values[libc::SK_MEMINFO_WMEM_QUEUED as usize] as usize,
        input_max: values[libc::SK_MEMINFO_RCVBUF as usize] as usize,
    })
}
