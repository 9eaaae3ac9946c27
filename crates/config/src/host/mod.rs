//! The memory and the CPUs that the host gives this process.

pub(crate) mod cgroup;
pub mod cpus;
