//! Backup files, and the data directories that are restored from them.

pub mod backup_file;
pub mod restore;
