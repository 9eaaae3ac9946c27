//! Where a verb finds the members when the configuration files are older than the last reconfiguration.

use crate::{
    config::ZooCfg,
    status::cluster::Target,
    storage::{DataDirs, member_lines},
};
use rustls::ClientConfig;
use std::{sync::Arc, time::Duration};
use zkfast_client::{Client, ClientOptions, ConnectString, ServerAddress, SessionOptions};
use zkfast_wire::{Ensemble, ensemble::HostPort};
use zkfast_zab::{Config, MembersOnDisk};

/// How long a server has to accept a session, and to reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

/// The members that the server of `cfg` would start with, if its data has others than its configuration files. That is so when it could
/// not write them, or they were restored.
pub(super) fn stored_if_newer(cfg: &ZooCfg) -> Option<Ensemble> {
    let me = cfg.server_id.filter(|_| cfg.member.reconfig_enabled && cfg.is_distributed())?;
    let stored = member_lines::read(&DataDirs::new(&cfg.data_dir, None).snapshots);
    let mut config = Config { is_reconfig_enabled: true, ..Config::new(me, cfg.ensemble.clone()) };
    config.settle_members(MembersOnDisk { stored, ..MembersOnDisk::default() });
    Some(config.ensemble).filter(|settled| settled.members != cfg.ensemble.members)
}

/// The configuration that the server at `target` has applied, if it tells a client without a login.
pub(super) fn committed_at(target: &Target, tls: Option<&Arc<ClientConfig>>) -> Option<Ensemble> {
    let HostPort { host, port } = target.address.clone()?;
    let servers = ConnectString { servers: vec![ServerAddress { host, port }], chroot: "/".to_owned() };
    let session = SessionOptions {
        connect_timeout: REPLY_TIMEOUT,
        reply_timeout: Some(REPLY_TIMEOUT),
        ..SessionOptions::default()
    };
    let tls = tls.filter(|_| target.is_tls).cloned();
    let mut client =
        Client::connect(servers, ClientOptions { session, tls, ..ClientOptions::default() }).ok()?;
    let reply = client.config(false);
    client.close();
    Ensemble::parse(str::from_utf8(&reply.ok()?.0?).ok()?).ok().filter(|found| !found.members.is_empty())
}
