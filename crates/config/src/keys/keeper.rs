//! The keys for ClickHouse Keeper's protocol extensions. `row.rs` explains the syntax of `rows!`.

use super::parse::{non_empty, or_refuse, switch};
use super::row::{EITHER, KeyReader, rows};

rows! {
    ENABLED: bool = EITHER "keeperExtensions", or_refuse(switch, true);
    ZONE: Option<String> = EITHER "keeperAvailabilityZone", non_empty();
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeeperKeys {
    pub is_enabled: bool,
    /// `keeperAvailabilityZone`: the data of `/keeper/availability_zone`.
    pub availability_zone: Option<String>,
}

impl KeeperKeys {
    pub(crate) fn read(reader: &KeyReader) -> Self {
        Self { is_enabled: reader.get(ENABLED), availability_zone: reader.get(ZONE) }
    }
}
