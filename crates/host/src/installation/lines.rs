//! Reads settings from a configuration file for the commands.

use std::path::Path;
use zkfast_config::{
    StartError,
    properties::{self, Property},
    spaced_path,
};

/// The lines of a configuration file, not validated: a command must work on a file that the server would refuse.
pub struct Lines(Vec<Property>);

impl Lines {
    pub fn read(file: &Path) -> Result<Self, StartError> {
        let unreadable = |why: String| {
            StartError::new(
                format!("cannot read the configuration file {}: {why}", file.display()),
                "Check the path and its permissions.",
            )
        };
        let bytes = std::fs::read(file).map_err(|error| unreadable(error.to_string()))?;
        let properties = properties::parse(&bytes)
            .map_err(|malformed| unreadable(format!("line {} has a broken \\u escape", malformed.line)))?;
        Ok(Self(properties))
    }

    /// The value of `key`, `None` if it is missing or empty.
    pub fn get(&self, key: &str) -> Option<&str> {
        let value = properties::value_of(&self.0, key)?;
        let value = if spaced_path::KEYS.contains(&key) { spaced_path::resolve(value) } else { value };
        Some(value).filter(|value| !value.is_empty())
    }
}
