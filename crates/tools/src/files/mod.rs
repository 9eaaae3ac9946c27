//! The verbs that work on files: `history`, `log`, `snapshot`, `verify` and `cleanup`.
//!
//! These commands select, print and set exit codes. The file formats are in `zkfast-storage`.

pub(crate) mod arguments;
pub(crate) mod backup_span;
pub(crate) mod cleanup;
mod coverage;
pub(crate) mod diff;
pub(crate) mod history;
pub(crate) mod local_server;
pub(crate) mod log;
pub(crate) mod output;
pub(crate) mod place;
pub(crate) mod point;
pub(crate) mod replay;
pub(crate) mod snapshot;
pub(crate) mod source_config;
pub(crate) mod undo;
pub(crate) mod verify;

use zkfast_tree::TreeConfig;

/// Exit code of `verify` and the dumps where there are warnings and no damage, and of a backup or a restore
/// that has only a part of the data.
pub(crate) const EXIT_CODE_WARNINGS: u8 = 3;

/// A tree configuration that can load the files of any server.
pub(crate) fn lenient_tree_config() -> TreeConfig {
    TreeConfig {
        hash_seed: fastrand::u64(..),
        extended_types: true,
        has_digests: true,
        ..TreeConfig::default()
    }
}
