//! The old and the new data and ACL of a znode, for `--diff`.

use super::{output::data_text, replay::PastState};
use serde::Serialize;
use zkfast_host::text::{acl_text, escaped};
use zkfast_tree::acl::masked;

/// A field in which two states of a znode differ. A value is `None` if the znode does not exist.
#[derive(Serialize)]
pub(crate) struct FieldDiff {
    path: String,
    field: &'static str,
    old: Option<String>,
    new: Option<String>,
}

/// Adds a line to `text` for each field in which the two states differ, and returns the same as JSON.
pub(crate) fn describe(path: &str, states: [&PastState; 2], text: &mut Vec<String>) -> Vec<FieldDiff> {
    let mut rows = Vec::new();
    let data = states.map(|state| Some(data_text(state.as_ref()?.data.as_deref(), true)));
    let acl = states.map(|state| Some(acl_text(&Vec::from_iter(state.as_ref()?.acl.iter().map(masked)))));
    let [old_acl, new_acl] = states.map(|state| Some(&state.as_ref()?.acl));
    for (differs, field, [old, new]) in [(data[0] != data[1], "data", data), (old_acl != new_acl, "acl", acl)]
    {
        if differs {
            rows.push(FieldDiff { path: path.to_owned(), field, old: old.clone(), new: new.clone() });
            let [old, new] = [old, new].map(|value| value.map_or("(no znode)".to_owned(), shortened));
            text.push(format!("    {} {field}: {old} -> {new}", escaped(path)));
        }
    }
    rows
}

/// The text output shows this many characters of a value. JSON has all of it.
const SHOWN_CHARS_MAX: usize = 1000;

fn shortened(value: String) -> String {
    match value.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => {
            format!("{}... ({} more bytes in the JSON output)", &value[..end], value.len() - end)
        }
        None => value,
    }
}
