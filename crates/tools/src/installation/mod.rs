//! Finds and edits an installed server's configuration file.

pub(crate) mod config_text;
pub(crate) mod search;
