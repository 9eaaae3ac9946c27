//! Refuses a start that uses one port for two purposes. Otherwise the second bind would fail with a message
//! that blames another process.

use std::net::SocketAddr;
use zkfast_config::{
    StartError,
    ensemble::{HostPort, Member, PeerAddress, ports::repeated_port},
};
use zkfast_host::launch::{address, options::ServeOptions};
use zkfast_wire::ServerId;

/// Checks all addresses that the server would bind, from its server line, its keys and its flags.
pub(super) fn check(options: &ServeOptions) -> Result<(), StartError> {
    let [client, secure] = [options.client_address, options.secure_address].map(|address| {
        address.map(|address: SocketAddr| HostPort { host: address.ip().to_string(), port: address.port() })
    });
    let client_ports: Vec<u16> = client.iter().chain(&secure).map(|address| address.port).collect();
    let mut line = Member { id: ServerId(0), addresses: Vec::new(), observer: false, client, secure };
    if let Some(clash) = repeated_port(&line) {
        return Err(StartError::new(
            format!("this server {clash}"),
            "Change clientPort or secureClientPort, or one of the two ports in this server's line.",
        ));
    }
    let Some(settings) = &options.ensemble else { return Ok(()) };
    for peer in settings.addresses.get(&settings.me).into_iter().flatten() {
        let host = if settings.keys.listens_on_all {
            "::".to_owned()
        } else if client_ports.contains(&peer.quorum_port) || client_ports.contains(&peer.election_port) {
            // The name is resolved only if the port numbers collide, because a lookup can be slow.
            address::named(&options.cfg.listen, &peer.host, 0)
                .map_or_else(|_| peer.host.clone(), |found| found.ip().to_string())
        } else {
            peer.host.clone()
        };
        line.addresses.push(PeerAddress { host, ..*peer });
    }
    let Some(clash) = repeated_port(&line) else { return Ok(()) };
    Err(StartError::quorum_port(
        format!("this server {clash}"),
        format!(
            "Give each port a number of its own: in clientPort, in secureClientPort, or in the line server.{} \
             on every server. With reconfigEnabled, change that line by zkfast members add and in this \
             server's dynamic file.",
            settings.me
        ),
    ))
}
