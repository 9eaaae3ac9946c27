//! The pipeline's state that outlives a role.
//!
//! [`Owners`] as a whole is for the roles and the peers. An owner receives only the parts that it uses.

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
