//! `zkfast status --server`: the state of servers whose configuration files are not on this machine.

use super::cluster_status;
use crate::{
    connection::ConnectionOptions,
    error::ToolError,
    spinner::with_spinner,
    text::{json::compact, table},
};
use serde::Serialize;
use std::process::ExitCode;
use zkfast_client::ServerAddress;
use zkfast_host::status::{
    cluster::{self, Cluster, Target},
    obstacles::Obstacle,
};
use zkfast_wire::{Ensemble, ServerId, ensemble::HostPort};

/// Prints the mode of each named server. Exit code 0 if all serve.
pub(crate) fn run(connection: &ConnectionOptions, json: bool) -> Result<ExitCode, ToolError> {
    let named = probe(connection)?;
    print(&named, json);
    let all_serve = named.members.iter().all(|server| server.serving().is_some());
    Ok(if all_serve { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// `status --cluster --server`: prints the table of `members`. The membership cannot be read without a
/// quorum; the named servers are then printed instead.
pub(crate) fn run_cluster(
    connection: &ConnectionOptions,
    members: Result<(Cluster, Vec<Obstacle>), ToolError>,
    json: bool,
) -> Result<ExitCode, ToolError> {
    let (cluster, obstacles) = members.or_else(|error| {
        let named = probe(connection)?;
        if cluster_status::is_standalone(&named) {
            return Ok((named, Vec::new()));
        }
        print(&named, json);
        Err(error)
    })?;
    Ok(cluster_status::print(&cluster, json, &obstacles))
}

/// Queries the named servers. Their real ids are unknown, so they are numbered in the order of `--server`.
fn probe(connection: &ConnectionOptions) -> Result<Cluster, ToolError> {
    let tls = connection.client_settings(None)?.options.tls;
    let target = |(ServerAddress { host, port }, id)| Target {
        id: ServerId(id),
        address: Some(HostPort { host: host.clone(), port }),
        host,
        is_observer: false,
        is_tls: tls.is_some(),
    };
    let targets = connection.servers()?.servers.into_iter().zip(1..).map(target).collect();
    let survey =
        || cluster::survey_members(&Ensemble::default(), targets, tls.as_ref(), cluster_status::TIMEOUT);
    Ok(with_spinner("querying the servers", survey).0)
}

#[derive(Serialize)]
struct ServerJson<'a> {
    #[serde(flatten)]
    state: cluster_status::StateJson<'a>,
    address: String,
}

fn print(named: &Cluster, json: bool) {
    for server in &named.members {
        let address = cluster_status::address(server);
        table::print(&if json {
            compact(&ServerJson { state: cluster_status::state_json(&server.state), address }) + "\n"
        } else if server.serving().is_some() {
            format!("{address} Mode: {}\n", server.role())
        } else {
            format!("{address} Error contacting service: {}\n", server.problem().unwrap_or(server.role()))
        });
    }
}
