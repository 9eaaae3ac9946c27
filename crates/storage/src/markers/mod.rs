//! The small files that record the state of a server and of its directory.

pub mod diverged;
pub mod epochs;
pub mod helper_files;
pub mod lock;
pub mod member_lines;
pub mod member_mark;
pub mod member_state;
pub mod needed_log;
pub mod origin;
pub mod proven;
pub(crate) mod small_file;
pub(crate) mod watched;
mod zxid_file;
