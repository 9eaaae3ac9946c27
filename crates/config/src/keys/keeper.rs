//! The keys for ClickHouse Keeper's protocol extensions.

use super::parse::{non_empty, or_refuse, switch};
use super::row::{EITHER, KeyReader, rows};

rows! {
    ENABLED: bool = EITHER "keeperExtensions", or_refuse(switch, true);
    ZONE: Option<String> = EITHER "keeperAvailabilityZone", non_empty();
}

/// The settings for ClickHouse Keeper's protocol extensions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeeperKeys {
    /// `keeperExtensions`.
    pub is_enabled: bool,
    /// `keeperAvailabilityZone`: the data of `/keeper/availability_zone`.
    pub availability_zone: Option<String>,
}

impl KeeperKeys {
    pub(crate) fn read(set: &KeyReader) -> Self {
        Self { is_enabled: set.get(ENABLED), availability_zone: set.get(ZONE) }
    }
}
