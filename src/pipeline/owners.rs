//! The pipeline's state that outlives a role.
//!
//! A function takes only the owners that it uses. [`Owners`] as a whole is for dispatchers, whose branches use all four parts.

use super::{
    context::TurnContext, disk::log_writer::LogWriter, options::LogDisk,
    sessions::served_clients::ServedClients, store::ReplicatedStore,
};

pub(super) struct Owners<F: LogDisk> {
    pub(super) context: TurnContext,
    pub(super) log: LogWriter<F>,
    pub(super) store: ReplicatedStore,
    pub(super) clients: ServedClients,
}
