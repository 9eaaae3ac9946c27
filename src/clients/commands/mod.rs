//! Four-letter commands, and a client core's part in the operator's tasks.

pub(super) mod four_letter;
pub(super) mod listings;
pub(super) mod operator;
