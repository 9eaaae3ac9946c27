//! The generated load: its znodes, its mix of operations, and the checks of the replies.

pub mod claim;
pub mod keys;
pub mod layout;
pub(crate) mod missing;
pub mod mix;
pub mod operation;
pub(crate) mod paths;
pub(crate) mod stamp;
pub mod traffic;
pub(crate) mod verify;
