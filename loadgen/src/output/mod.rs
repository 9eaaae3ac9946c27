//! The output of a run: progress, the report with its charts and files, and the comparison of runs.

pub mod chart;
pub mod compare;
pub(crate) mod hdr_log;
pub mod live;
pub mod page;
pub mod report;
