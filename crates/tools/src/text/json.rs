//! The JSON that the commands print. Each object's type is beside the command that prints it.

use serde::{Serialize, Serializer};
use std::fmt::Display;

/// Serializes a value as its `Display` string. Zxids and session ids use it, because many JSON parsers round
/// 64-bit numbers.
pub(crate) struct AsText<T>(pub(crate) T);

impl<T: Display> Serialize for AsText<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

/// JSON on one line, without a line break.
pub(crate) fn compact(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("all keys are strings")
}

/// Indented JSON, with a final line break.
pub(crate) fn indented(value: &impl Serialize) -> String {
    serde_json::to_string_pretty(value).expect("all keys are strings") + "\n"
}
