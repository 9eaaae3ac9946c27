//! TLS for clients: who is let in, as whom, with which stores, and what a renewed certificate changes.
//!
//! Certificates are made anew for each test, by OpenSSL and Java's keytool, as operators make theirs.

mod beginnings;
mod chains;
mod checks;
mod hellos;
mod identities;
mod libraries;
mod matrix;
mod mismatches;
mod records;
mod renewal;
mod stores;

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::Path,
};
use support::{
    Kind, Server, Settings,
    authority::Authority,
    server::free_port,
    tunnel::{self, Tunnel},
};
use tempfile::TempDir;

/// A server with a port for TLS beside its plain one, and who made its certificate.
struct Secured {
    authority: Authority,
    server: Server,
    address: SocketAddr,
    home: TempDir,
}

impl Secured {
    /// With a certificate in PEM, and clients that must show one of the same authority; `lines` say otherwise.
    fn start(lines: &[&str]) -> Self {
        Self::start_with(lines, |_| {})
    }

    /// With further files, which `prepare` makes. In the lines `HERE` stands for where they are.
    fn start_with(lines: &[&str], prepare: impl FnOnce(&Path)) -> Self {
        let home = support::directory();
        prepare(home.path());
        let authority = Authority::new(home.path());
        authority.issue("server", "/CN=localhost", support::authority::SERVER);
        let port = free_port();
        let path = |name: &str| authority.path(name).display().to_string();
        let mut all = vec![
            format!("secureClientPort={port}"),
            "secureClientPortAddress=127.0.0.1".to_owned(),
            format!("ssl.keyStore.location={}", path("server.pem")),
            format!("ssl.trustStore.location={}", path("ca.pem")),
        ];
        all.extend(lines.iter().map(|line| line.replace("HERE", &home.path().display().to_string())));
        let server =
            Server::start(Kind::under_test(), home.path(), &Settings { lines: all, ..Settings::default() });
        Self { authority, server, address: (Ipv4Addr::LOCALHOST, port).into(), home }
    }

    /// A way for plain clients, which has them show the certificate of this name.
    fn tunnel(&self, name: Option<&str>) -> Tunnel {
        Tunnel::open(self.address, &self.authority, name)
    }
}
