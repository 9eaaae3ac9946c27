//! Text for a terminal: tables, JSON, local dates and spelling suggestions.

pub(crate) mod format;
pub(crate) mod json;
pub(crate) mod local_time;
pub(crate) mod spelling;
pub(crate) mod table;
