//! `zkfast members`: lists and changes the members of a running ensemble, as a client of any ZooKeeper server; and [`recover`]s
//! one that has lost its quorum.
//!
//! [`plan`] validates and describes a change, [`session`] reaches the servers, and [`change`] runs the steps.

mod accept_loss;
pub(crate) mod arguments;
mod change;
mod plan;
mod recover;
mod session;

use crate::{
    connection::ConnectionOptions,
    error::{self, ToolError},
    spinner::spinner,
    status::cluster_status,
    text::table::print,
};
use arguments::{ClientAccess, MembersCommand};
use plan::MemberRequest;
use session::EnsembleSession;
use std::process::ExitCode;
use zkfast_config::StartError;
use zkfast_host::status::{cluster::Cluster, obstacles::Obstacle};

pub(crate) fn run(command: &MembersCommand) -> Result<ExitCode, StartError> {
    let (request, options) = match command {
        MembersCommand::Recover(arguments) => return recover::run(arguments),
        MembersCommand::AcceptLoss(member) => return accept_loss::run(member),
        MembersCommand::List { access, format } => return error::finish(list(access, format.is_json())),
        MembersCommand::Add { lines, options } => (MemberRequest::Add(lines), options),
        MembersCommand::Promote { ids, options } => (MemberRequest::Promote(ids), options),
        MembersCommand::Remove { ids, options } => (MemberRequest::Remove(ids), options),
    };
    error::finish(change::run(request, options).map(|()| ExitCode::SUCCESS))
}

fn list(access: &ClientAccess, json: bool) -> Result<ExitCode, ToolError> {
    let progress = spinner("checking the members");
    let (session, ensemble) = EnsembleSession::open(access, access.connection.admin_digest()?)?;
    let (cluster, obstacles) = session.survey(&ensemble);
    drop(progress);
    if !json {
        print(&format!("{}\n", cluster_status::configuration_text(&ensemble)));
    }
    Ok(cluster_status::print(&cluster, json, &obstacles))
}

/// The state of each member of the committed configuration, and why any could not lead.
pub(crate) fn probe(
    connection: &ConnectionOptions,
    digest: Option<String>,
) -> Result<(Cluster, Vec<Obstacle>), ToolError> {
    let (session, ensemble) =
        EnsembleSession::open(&ClientAccess { connection: connection.clone(), config: None }, digest)?;
    Ok(session.survey(&ensemble))
}
