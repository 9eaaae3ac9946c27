//! The JSON that the commands print. Each object's type is beside the command that prints it.

use serde::{Serialize, Serializer};
use std::fmt::Display;

/// A value that JSON has as a string. Zxids and session ids are, because many readers of JSON round numbers of
/// 64 bits.
pub(crate) struct AsText<T>(pub(crate) T);

impl<T: Display> Serialize for AsText<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

/// One line, without its end.
pub(crate) fn compact(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("all keys are strings")
}

/// Indented lines, with the end of the last one.
pub(crate) fn indented(value: &impl Serialize) -> String {
    serde_json::to_string_pretty(value).expect("all keys are strings") + "\n"
}
