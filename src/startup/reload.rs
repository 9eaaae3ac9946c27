//! Serves `zkfast reload`: rereads `zoo.cfg` and the JAAS file, and applies the settings that need no
//! restart. Reports the settings in effect to `zkfast check`.

use super::logger;
use crate::{
    admin::purge::{self, PurgeThread},
    clients::SharedCoreState,
    metrics::mutex::locked,
    runtime::memory,
};
use serde::Serialize;
use std::{
    error::Error,
    io::{self, Write},
    os::unix::net::UnixListener,
    sync::{Arc, Mutex},
    thread,
    time::Duration,
};
use zkfast_config::{Config, JavaFlags, keys::purging};
use zkfast_host::{
    check::running,
    installation::scripts,
    launch::{
        options::ServeOptions,
        reload::{self, ChangedKey, Reloaded, ServiceReply},
    },
};
use zkfast_sasl::Acceptor;
use zkfast_storage::{DataDirs, purge::PurgeMark};
use zkfast_tls::quorum::security::LinkSecurity;

/// The timeout for sending a reply, and the pause after a failed accept.
const TIMEOUT: Duration = Duration::from_secs(1);

/// How long a reload waits for a stalled pipeline, which then applies the settings in its next turn.
const PIPELINE_TIMEOUT: Duration = Duration::from_secs(3);

/// Owns the current configuration, and the purge that follows from it.
pub(super) struct Reloader {
    pub(super) current: Config,
    /// The configuration at the start, which still decides the settings that need a restart.
    pub(super) initial: Config,
    /// Verifies the SASL logins of clients, if they can log in.
    pub(super) sasl_verifier: Option<Acceptor>,
    pub(super) dirs: DataDirs,
    pub(super) clients: Arc<SharedCoreState>,
    pub(super) purge_mark: Arc<PurgeMark>,
    pub(super) purge_thread: Option<PurgeThread>,
}

/// Emptied when the server stops.
pub(super) type SharedReloader = Arc<Mutex<Option<Reloader>>>;

impl Reloader {
    /// Starts the purge thread for the current configuration. `is_default` selects zkfast's default purging,
    /// which applies if no key configures any.
    pub(super) fn start_purging(&mut self, is_default: bool) -> io::Result<()> {
        self.purge_mark.set_rule(is_default, self.current.purging.history);
        self.purge_thread =
            purge::start(&self.current.purging, is_default, &self.dirs, Arc::clone(&self.purge_mark))?;
        if self.purge_thread.is_none() {
            log::info!(
                "nothing is purged in {}: snapshots and logs pile up until they are removed. autopurge.purgeInterval=1 in \
                 zoo.cfg removes old ones every hour, and historyRetention=24h keeps a day for undo",
                self.dirs.snapshots.display()
            );
        }
        Ok(())
    }

    /// Applies the memory limit again if the container's has changed. Unlike a reload, it cannot refuse.
    pub(super) fn follow_container(&mut self) {
        let before = self.current.memory_limit;
        self.current.follow_container();
        let limit = self.current.memory_limit;
        if limit != before {
            let tree_mib = limit.budget().tree_bytes() >> 20;
            log::info!(
                "the memory limit has changed from {before} to {limit}, of which the tree may take {tree_mib} MiB"
            );
            memory::fit_into(limit.bytes());
            self.clients.reloads.publish(self.current.clone());
        }
    }

    fn reload(&mut self) -> Outcome<Reloaded> {
        let running = &self.current;
        let file =
            std::path::absolute(running.file.as_ref().ok_or("this server was started without a zoo.cfg")?)?;
        let flags = JavaFlags::of(&scripts::environment(&file));
        let mut next = Config::load(&file, &flags, Some(&running.data_dir))?;
        let mut changes = next.changes_from(&self.current)?;
        let limit = next.memory_limit;
        // Refuse a lower limit that the present tree and clients would exceed.
        if limit.budget().tree_bytes() < running.memory_limit.budget().tree_bytes()
            && !self.clients.ledger.fits(limit.budget())
        {
            return Err(
                format!("the tree and the clients of this server need a higher limit than {limit}").into()
            );
        }
        changes.extend(self.initial.reload_users(&flags, self.sasl_verifier.as_ref())?);

        self.current = next;
        logger::set_level(self.current.reports.log_level);
        memory::fit_into(limit.bytes());
        self.clients.registry.set_connections_per_host_limit(self.current.limits.connections_per_host);
        self.clients.reloads.publish(self.current.clone());
        self.clients.reloads.await_pipeline(PIPELINE_TIMEOUT);
        if changes.iter().any(|change| purging::depends_on(&change.key)) {
            self.purge_thread = None;
            let is_default = purge::decide_default_purging(&self.current.purging, &self.dirs);
            if let Err(error) = self.start_purging(is_default) {
                let warning = format!("cannot start the purge thread: {error}. Restart the server.");
                self.current.warnings.push(warning);
            } else if self.purge_thread.is_none() {
                let warning =
                    "nothing is purged now. Set autopurge.purgeInterval=1 and historyRetention=24h.";
                self.current.warnings.push(warning.to_owned());
            }
        }
        let [applied, needs_restart] = [false, true].map(|needs_restart| {
            let chosen = changes.extract_if(.., |change| change.needs_restart == needs_restart);
            chosen.map(|change| ChangedKey { key: change.key, old: change.old, new: change.new }).collect()
        });
        let warnings = self.current.warnings.clone();
        let reply = Reloaded { file: file.display().to_string(), applied, needs_restart, warnings };
        logger::log_requested(&format!("Reloaded {}\n{}", reply.file, reply.text()));
        Ok(reply)
    }
}

/// Serves `zkfast reload` and `zkfast check` until the process ends.
pub(super) fn listen(
    options: &ServeOptions,
    security: &Arc<LinkSecurity>,
    reloader: &SharedReloader,
) -> io::Result<()> {
    let (cfg, shared) = (&options.cfg, Arc::clone(reloader));
    serve(cfg, "reload", move || with_reloader(&shared, Reloader::reload))?;
    let flags = JavaFlags::of(&scripts::server_environment(cfg.file.as_deref()));
    let (options, security, shared) = (options.clone(), Arc::clone(security), Arc::clone(reloader));
    serve(cfg, running::SERVICE, move || {
        // The checks may take seconds, and must not hold the lock that a stop needs.
        let (limit, is_purged) =
            with_reloader(&shared, |state| Ok((state.current.memory_limit, state.purge_thread.is_some())))?;
        Ok(running::reply(&options, &flags, &security, limit, is_purged))
    })
}

type Outcome<T> = Result<T, Box<dyn Error>>;

fn with_reloader<T>(shared: &SharedReloader, action: impl FnOnce(&mut Reloader) -> Outcome<T>) -> Outcome<T> {
    action(locked(shared).as_mut().ok_or("the server is starting or stopping")?)
}

/// Answers each connection to the Unix socket of `service` with the JSON of `answer`, on a new thread.
fn serve<T: Serialize>(
    cfg: &Config,
    service: &'static str,
    answer: impl Fn() -> Outcome<T> + Send + 'static,
) -> io::Result<()> {
    let listener = UnixListener::bind_addr(&reload::address(&cfg.data_dir, service)?)?;
    let serve = move || {
        memory::stay_small();
        for caller in listener.incoming() {
            let Ok(mut caller) = caller.inspect_err(|_| thread::sleep(TIMEOUT)) else { continue };
            let outcome = match reload::is_trusted(&caller, rustix::process::geteuid().as_raw()) {
                true => answer(),
                false => Err(format!("only the server's user and root may {service} it").into()),
            };
            let reply = outcome
                .map_or_else(|error| ServiceReply::Failed { error: error.to_string() }, ServiceReply::Done);
            let reply = serde_json::to_string(&reply).expect("a reply has only strings as keys");
            // The caller may have gone.
            let _ = caller.set_write_timeout(Some(TIMEOUT)).and_then(|()| caller.write_all(reply.as_bytes()));
        }
    };
    thread::Builder::new().name(service.to_owned()).spawn(serve).map(drop)
}
