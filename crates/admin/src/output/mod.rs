//! Renders a status snapshot in the formats that ZooKeeper's tools expect. It does no I/O but for `envi`.

pub(crate) mod catalog;
pub mod four_letter;
pub(crate) mod prometheus;
