//! What a run sends: its znodes, its mix of operations, and the checks of the replies.

pub mod claim;
pub mod keys;
pub mod layout;
pub mod missing;
pub mod mix;
pub mod operation;
pub mod paths;
pub mod stamp;
pub mod traffic;
pub mod verify;
