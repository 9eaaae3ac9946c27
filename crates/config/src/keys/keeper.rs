//! The keys for ClickHouse Keeper's protocol extensions.

use crate::{error::ConfigError, sources::settings::Settings};

/// The settings for ClickHouse Keeper's protocol extensions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeeperKeys {
    /// `keeperExtensions`.
    pub is_enabled: bool,
    /// `keeperAvailabilityZone`: the data of `/keeper/availability_zone`.
    pub availability_zone: Option<String>,
}

impl KeeperKeys {
    pub(crate) fn read(set: &Settings) -> Result<Self, ConfigError> {
        let zone = set.non_empty("keeperAvailabilityZone");
        Ok(Self {
            is_enabled: set.switch("keeperExtensions", true)?,
            availability_zone: zone.map(str::to_owned),
        })
    }
}
