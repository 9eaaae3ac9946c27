//! The AdminServer and the metrics for Prometheus, over HTTP.
//!
//! Both run on one thread of their own. The data comes from the [`MetricsRegistry`]. Lists come from the
//! client cores, through the same [`Gather`] that four-letter commands use. A slow or idle HTTP client
//! occupies a connection, but delays no core.

pub mod audit;
mod backup;
mod close_session;
mod commands;
mod console;
mod content;
mod edit;
mod export;
mod feed;
mod guard;
mod handover;
mod http;
mod listings;
mod origin;
pub mod output;
mod page;
pub mod purge;
mod query;
mod rate_limit;
mod recent;
mod reply;
mod restore;
mod route;
mod seats;
mod sessions;
mod shed;
mod tree;

use crate::{
    metrics::{MetricsRegistry, StatusSnapshot, environment::directory_bytes, four_letter::Word},
    runtime::{
        audit::AuditSender,
        gather::{Gather, Inquirer},
        handover::HandoverRequests,
        inquiry::Inquiry,
        memory,
        read_handle::{ReadHandle, ReadHandleKind, ReadHandleRequest},
        reloads::Reloads,
        session_scan::OperatorTask,
    },
};
use backup::BackupLimits;
pub use backup::RestartServer;
use commands::{Command, Facts};
use console::{Probes, Recording, SAMPLE_EVERY};
pub use guard::{HttpCaller, Identify, random_secret};
use output::{catalog, prometheus};
use query::Query;
use reply::JsonReply;
use serde_json::Value;
use std::{
    io,
    net::{SocketAddr, TcpListener},
    path::PathBuf,
    sync::Arc,
    thread::{self, JoinHandle},
    time::{Duration, Instant, UNIX_EPOCH},
};
use tokio::sync::{Mutex, Notify, Semaphore, oneshot};
use zkfast_config::{Config, admin::Https};
use zkfast_runtime::{metrics, runtime};
use zkfast_storage::DataDirs;
use zkfast_tls::Credentials;
use zkfast_tree::Reader;
use zkfast_wire::Zxid;

/// Log lines show the last part of their target, which here would be the name of the crate.
const LOG_TARGET: &str = "zkfast::admin";

/// How long the cores, or the disk, may take to answer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The most threads for blocking work. A hung disk blocks only these, and the other replies continue.
const BLOCKING_THREADS_MAX: usize = 4;

/// Passes an inquiry to a running client core. Returns false if none accepts it.
pub type Inquire = Box<dyn Fn(&Inquiry) -> bool + Send + Sync>;

/// The parts of the running server that the AdminServer uses.
pub struct AdminSetup {
    /// The metrics registry.
    pub registry: Arc<MetricsRegistry>,
    /// Requests listings from the client cores.
    pub inquire: Inquire,
    /// How many client cores there are.
    pub client_cores: usize,
    /// Where the snapshots are.
    pub dirs: DataDirs,
    /// Restarts the server after a restore.
    pub restart: RestartServer,
    /// Whether this start follows a restore.
    pub is_restored: bool,
    /// The audit log, if it is enabled.
    pub audit: Option<AuditSender>,
    /// The queue of handover requests. `None` on a standalone server.
    pub handover: Option<Arc<HandoverRequests>>,
    /// The addresses that the plain and the TLS client port are bound to now.
    pub client_addresses: Box<dyn Fn() -> [Option<SocketAddr>; 2] + Send + Sync>,
    /// The reloaded configuration, which has the current `4lw.commands.whitelist`.
    pub reloads: Reloads,
}

/// The keys of the HTTP ports, and the means to authenticate their callers.
pub struct HttpSecurity {
    /// Authenticates a caller.
    pub identify: Identify,
    /// The AdminServer's key and trust store, if it offers TLS.
    pub credentials: Option<Credentials>,
    /// The quorum's trust store, if the client trust store is the primary one. A caller trusted only by the
    /// quorum's store is accepted without an identity.
    pub quorum_trust: Option<Credentials>,
    /// The key and trust store of `metricsProvider.httpsPort`, if it is open.
    pub metrics_credentials: Option<Credentials>,
    /// Host names by which a browser may call this server, beside `admin.allowedHosts`.
    pub own_hosts: Vec<String>,
}

/// A bound port, and its service.
pub type HttpPort = (TcpListener, Offer);

/// The service offered on a port.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Offer {
    /// Commands, metrics and probes.
    Everything,
    /// `/metrics` alone, on a port with this use of TLS.
    Metrics(Https),
}

/// How long [`Admin::finish`] waits for the replies in progress.
const FINISH_TIMEOUT: Duration = Duration::from_secs(1);

/// The AdminServer's thread. Dropping this value stops it.
#[derive(Debug)]
pub struct Admin {
    /// Dropping this sender stops the thread. Sending on it lets open connections finish first.
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

/// Starts the thread that serves these ports.
pub fn start(
    ports: Vec<HttpPort>,
    cfg: &Config,
    setup: AdminSetup,
    security: HttpSecurity,
) -> io::Result<Admin> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        // An idle thread never returns its freed memory. After it has ended, other threads can.
        .thread_keep_alive(Duration::from_millis(50))
        .build()?;
    let (stop, stopped) = oneshot::channel::<()>();
    let service = Arc::new(Service {
        cfg: cfg.clone(),
        configuration: cfg.reading.shown(),
        data_dir: std::path::absolute(&cfg.data_dir).unwrap_or_default(),
        backup_limits: BackupLimits::new(&cfg.admin, setup.is_restored),
        hosts: origin::AllowedHosts::new(&cfg.admin.allowed_hosts, &security.own_hosts),
        setup,
        security,
        feed_limits: feed::FeedLimits::default(),
        samples: Mutex::default(),
        probes: Probes::default(),
        export_permit: Arc::new(Semaphore::new(1)),
        history_permit: Arc::new(Semaphore::new(1)),
        parked_sessions: edit::parked::ParkedSessions::default(),
        value_permits: Arc::new(Semaphore::new(tree::LARGE_VALUES_MAX)),
        child_pages: tree::ChildPages::default(),
        tickets: console::logins::LoginTickets::default(),
        metrics_cache: Mutex::default(),
        session_listing: Mutex::default(),
    });
    for (listener, _) in &ports {
        listener.set_nonblocking(true)?;
    }
    let thread = thread::Builder::new().name("admin".to_owned()).spawn(move || {
        memory::stay_small();
        runtime.block_on(async {
            let open = Arc::new(seats::HttpConnections::default());
            for (listener, offer) in ports {
                if offer == Offer::Everything && service.cfg.is_distributed() {
                    drop(tokio::spawn(Probes::run(Arc::clone(&service))));
                }
                match tokio::net::TcpListener::from_std(listener) {
                    Ok(listener) => {
                        let (service, open) = (Arc::clone(&service), Arc::clone(&open));
                        drop(tokio::spawn(http::listen(listener, offer, service, open)))
                    }
                    Err(error) => log::error!(target: LOG_TARGET, "cannot start the HTTP listener: {error}. ZooKeeper clients are not affected; fix the cause and restart"),
                }
            }
            drop(tokio::spawn(take_samples(service)));
            // An error means that the sender was dropped, which is also a stop signal.
            if stopped.await.is_ok() {
                let _ = tokio::time::timeout(FINISH_TIMEOUT, open.wait_until_closed()).await;
            }
        });
        // Do not wait for threads that are blocked on a hung disk.
        runtime.shutdown_background();
    })?;
    Ok(Admin { stop: Some(stop), thread: Some(thread) })
}

impl Admin {
    /// Stops the thread after the replies in progress are sent, or after 1 s.
    pub fn finish(mut self) {
        if let Some(stop) = self.stop.take() {
            let _ = stop.send(());
        }
    }
}

impl Drop for Admin {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            log::error!(target: LOG_TARGET, "the admin thread panicked");
        }
    }
}

/// Takes the console's samples until the thread stops.
async fn take_samples(service: Arc<Service>) {
    let mut ticks = tokio::time::interval(SAMPLE_EVERY);
    let mut leader = None;
    loop {
        ticks.tick().await;
        let registry = &service.setup.registry;
        // Probe a lost leader at once, so that the event list can give the cause.
        let (before, now) = (leader, registry.events().leader());
        if before.is_some() && before != now {
            service.probes.request();
        }
        leader = now;
        service.tickets.expire(Instant::now());
        registry.look_at_cpu();
        memory::give_back_if_requested();
        service.samples.lock().await.note(Instant::now(), registry.totals(), &registry.status(Word::Ruok));
    }
}

/// The state that the request handlers share.
struct Service {
    setup: AdminSetup,
    security: HttpSecurity,
    /// The configuration at the start of the server.
    cfg: Config,
    /// The text of `zoo.cfg`, without secrets.
    configuration: String,
    /// The absolute path of the directory with the local login.
    data_dir: PathBuf,
    hosts: origin::AllowedHosts,
    backup_limits: BackupLimits,
    feed_limits: feed::FeedLimits,
    samples: Mutex<Recording>,
    probes: Probes,
    export_permit: Arc<Semaphore>,
    history_permit: Arc<Semaphore>,
    parked_sessions: edit::parked::ParkedSessions,
    value_permits: Arc<Semaphore>,
    child_pages: tree::ChildPages,
    tickets: console::logins::LoginTickets,
    metrics_cache: Mutex<recent::RecentPages>,
    /// Held while sessions are listed.
    session_listing: Mutex<()>,
}

impl Service {
    /// The size of the largest request that a client may send.
    fn request_bytes_max(&self) -> usize {
        self.cfg.limits.frame_bytes as usize
    }

    /// How long a connection may be silent.
    fn idle_timeout(&self) -> Duration {
        Duration::from_millis(self.cfg.admin.idle_timeout_ms.into())
    }

    /// Runs a command that is not a listing.
    async fn run(&self, command: &Command, query: &Query) -> Result<JsonReply<Value>, String> {
        let registry = &self.setup.registry;
        match command.word {
            Word::Srst if registry.is_serving() => registry.reset(),
            Word::Stmk => {
                let mask = query.get("traceMask").and_then(|text| text.parse().ok());
                registry.set_trace_mask(mask.ok_or("traceMask must be a whole number")?);
            }
            _ => {}
        }
        let mut status = self.status(command.word).await?;
        let last_snapshot = if command.reads_disk { self.read_disk(&mut status).await? } else { None };
        Ok(command.answer(&Facts { status: &status, configuration: &self.configuration, last_snapshot }))
    }

    /// The metrics for Prometheus.
    async fn metrics(&self, names: prometheus::MetricNames) -> Result<String, String> {
        Ok(prometheus::page(&catalog::all(&self.status(Word::Mntr).await?), names))
    }

    /// The status snapshot for the four-letter command `word`.
    async fn status(&self, word: Word) -> Result<StatusSnapshot, String> {
        let gathered = self.gather(word).await?;
        let mut status = self.setup.registry.status(word);
        if let Some(gather) = gathered {
            gather.fill(&mut status);
        }
        Ok(status)
    }

    /// Collects the client cores' rows, if `word` needs any and this server is serving.
    async fn gather(&self, word: Word) -> Result<Option<Arc<Gather>>, String> {
        if (word.needs_cores() || word == Word::Mntr) && self.setup.registry.is_serving() {
            self.ask_cores(word, None).await.map(Some)
        } else {
            Ok(None)
        }
    }

    /// Runs `task` on every client core. It is sent like `cons`, which reaches all cores and waits for no
    /// other listing.
    async fn run_task(&self, task: OperatorTask) -> Result<(), String> {
        self.ask_cores(Word::Cons, Some(task)).await.map(drop)
    }

    async fn ask_cores(&self, word: Word, task: Option<OperatorTask>) -> Result<Arc<Gather>, String> {
        let answered = Arc::new(Notify::new());
        let wake = Arc::clone(&answered);
        let inquirer = Inquirer::Thread(Box::new(move || wake.notify_one()));
        let gather = Arc::new(Gather::new(word, inquirer, self.setup.client_cores).with_task(task));
        if !(self.setup.inquire)(&Inquiry::Rows(Arc::clone(&gather))) {
            return Err("the server is too busy to answer this".to_owned());
        }
        if tokio::time::timeout(TIMEOUT, answered.notified()).await.is_err() {
            return Err(format!("a core of the server has not answered within {} s", TIMEOUT.as_secs()));
        }
        Ok(gather)
    }

    /// A read handle on the tree, for this thread or one that it starts.
    async fn read_handle(&self, wanted: ReadHandleKind) -> Result<ReadHandle, String> {
        let answered = Arc::new(Notify::new());
        let wake = Arc::clone(&answered);
        let handle_request = Arc::new(ReadHandleRequest::new(wanted, Box::new(move || wake.notify_one())));
        if !(self.setup.inquire)(&Inquiry::Tree(Arc::clone(&handle_request))) {
            return Err("the server is too busy to answer this".to_owned());
        }
        if tokio::time::timeout(TIMEOUT, answered.notified()).await.is_err() {
            return Err(format!("the server has not answered within {} s", TIMEOUT.as_secs()));
        }
        handle_request.take().ok_or_else(|| commands::NOT_SERVING.to_owned())
    }

    /// A reader of individual nodes.
    async fn reader(&self) -> Result<Reader, String> {
        match self.read_handle(ReadHandleKind::Reader).await? {
            ReadHandle::Reader(reader) => Ok(reader),
            _ => unreachable!("a reader was asked for"),
        }
    }

    /// Sets the sizes of the directories in `status`, and returns the [`last_snapshot`].
    async fn read_disk(&self, status: &mut StatusSnapshot) -> Result<Option<(Zxid, u64)>, String> {
        let (dirs, settings) = (self.setup.dirs.clone(), status.settings.clone());
        let reading = tokio::task::spawn_blocking(move || {
            let sizes = (directory_bytes(&settings.data_dir), directory_bytes(&settings.data_log_dir));
            (sizes, last_snapshot(&dirs))
        });
        let Ok(Ok((sizes, snapshot))) = tokio::time::timeout(TIMEOUT, reading).await else {
            return Err(format!("the disk has not answered within {} s", TIMEOUT.as_secs()));
        };
        status.directory_bytes = sizes;
        Ok(snapshot)
    }
}

/// The newest snapshot, and when it was written.
fn last_snapshot(dirs: &DataDirs) -> Option<(Zxid, u64)> {
    let newest = dirs.snapshots().ok()?.pop()?;
    let written = newest.path.metadata().and_then(|facts| facts.modified()).ok()?;
    Some((newest.zxid, written.duration_since(UNIX_EPOCH).ok()?.as_secs()))
}
