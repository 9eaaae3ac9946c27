//! An ensemble of server processes of either kind on loopback, each with a directory and ports of its own, and, if the
//! test wants to disturb it, a proxy for every directed pair of servers.

use crate::{
    Client, DEADLINE, Kind, Server, Settings,
    client::{Handshake, Refusal},
    proxy::{Direction, Opening, Proxy, Way},
    server,
};
use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

/// tickTime of every ensemble here, milliseconds.
pub const TICK_MS: u32 = 400;

/// The default syncLimit in ticks, 10 s. A process that stalls on a busy machine does not reach it.
pub const SYNC_LIMIT_TICKS: u32 = 25;

/// leaderTimeout for tests in which an unplanned election would change the roles. It is as long as syncLimit.
const LEADER_TIMEOUT_MS: u32 = SYNC_LIMIT_TICKS * TICK_MS;

/// The server's own default of leaderTimeout.
pub const SHIPPED_LEADER_TIMEOUT_MS: u32 = 1000;

/// syncLimit for tests that wait for it, 3.2 s.
pub const SHORT_SYNC_LIMIT_TICKS: u32 = 8;

/// leaderTimeout for tests that wait for it.
pub const SHORT_LEADER_TIMEOUT_MS: u32 = 2500;

/// The default maxSessionTimeout. Test clients send no pings, so a session that must not expire requests this timeout.
pub const LONG_SESSION_MS: i32 = 120_000;

/// Sleeps between two polls of a wait that started at `begun`. A long wait polls less often, to save CPU time.
pub fn pause_polling(begun: Instant) {
    // Polled: the callers wait for changes that have no notification.
    std::thread::sleep((begun.elapsed() / 8).clamp(Duration::from_millis(5), Duration::from_millis(100)));
}

struct Member {
    kind: Kind,
    home: PathBuf,
    client_port: u16,
    quorum_port: u16,
    election_port: u16,
    /// Of a second address in its line.
    second_ports: Option<(u16, u16)>,
    server: Option<Server>,
}

/// What a test wants of its ensemble beside the kinds.
#[derive(Clone, Debug, Default)]
pub struct Shape {
    /// Servers dial each other through proxies.
    pub proxied: bool,
    /// The host of the last server's line. That server can run only if the host resolves to an address of its own.
    pub stranger: Option<&'static str>,
    /// Further lines of every zoo.cfg.
    pub lines: Vec<String>,
    /// Java's flags of every server.
    pub java_flags: Vec<String>,
    /// The last so many servers observe.
    pub observers: usize,
    /// The `server` lines end with the client ports, so that members can ask each other.
    pub lists_client_ports: bool,
    /// The host of every line, if not 127.0.0.1.
    pub host: Option<&'static str>,
    /// A second address in every line, behind `|`, with ports of its own.
    pub second_host: Option<&'static str>,
    /// syncLimit, if not [`SYNC_LIMIT_TICKS`].
    pub sync_limit_ticks: Option<u32>,
    /// leaderTimeout, if not 10 s.
    pub leader_timeout_ms: Option<u32>,
    /// Where each server is, for its clients and the others, if not all are on 127.0.0.1.
    pub hosts: Vec<Ipv4Addr>,
    /// Words in front of the command of each server.
    pub launchers: Vec<Vec<String>>,
    /// The first so many servers have their lines in a dynamic file of version 100000000, not in zoo.cfg.
    pub versioned: u8,
    /// The last so many servers are in no configuration until [`Cluster::name_all`].
    pub unnamed: u8,
}

impl Shape {
    /// The defaults, with these further lines of every zoo.cfg.
    pub fn with(lines: &[&str]) -> Self {
        Self { lines: Settings::with(lines).lines, ..Self::default() }
    }

    /// The timeouts that users run. A stall may cause an election, so the test must not depend on which server leads.
    #[must_use]
    pub fn with_shipped_timeouts(mut self) -> Self {
        self.lines.extend(["tickTime=2000", "initLimit=10"].map(String::from));
        Self { sync_limit_ticks: Some(5), leader_timeout_ms: Some(SHIPPED_LEADER_TIMEOUT_MS), ..self }
    }

    /// For tests that wait until a silent server is detected. Both timeouts still outlast a stall of 2 s.
    #[must_use]
    pub fn with_short_timeouts(self) -> Self {
        Self {
            sync_limit_ticks: Some(SHORT_SYNC_LIMIT_TICKS),
            leader_timeout_ms: Some(SHORT_LEADER_TIMEOUT_MS),
            ..self
        }
    }
}

/// The proxies through which one server dials another, and the two directions of all their connections.
struct Pair {
    from: usize,
    to: usize,
    quorum: Proxy,
    election: Proxy,
}

/// A running ensemble. Servers are numbered from 0 here; their ids are one higher.
pub struct Cluster {
    members: Vec<Member>,
    /// By source and target: what the source sends, on connections of either side.
    ways: Vec<Vec<Arc<Direction>>>,
    pairs: Vec<Pair>,
    shape: Shape,
    /// Words in front of the command of the next server.
    launcher: Vec<String>,
    directory: tempfile::TempDir,
    is_kept: AtomicBool,
}

impl Cluster {
    /// Directories, ports and proxies of an ensemble; nothing runs yet.
    pub fn new(kinds: &[Kind], shape: Shape) -> Self {
        let home = crate::directory();
        let members = kinds.iter().enumerate().map(|(index, kind)| Member {
            kind: *kind,
            home: home.path().join((index + 1).to_string()),
            client_port: server::free_port(),
            quorum_port: server::free_port(),
            election_port: server::free_port(),
            second_ports: shape.second_host.map(|_| (server::free_port(), server::free_port())),
            server: None,
        });
        let members: Vec<Member> = members.collect();
        let ways = (0..kinds.len()).map(|_| (0..kinds.len()).map(|_| Direction::new()).collect()).collect();
        let mut cluster = Self {
            members,
            ways,
            pairs: Vec::new(),
            shape,
            launcher: Vec::new(),
            directory: home,
            is_kept: AtomicBool::new(false),
        };
        if cluster.shape.proxied {
            cluster.connect();
        }
        cluster
    }

    fn connect(&mut self) {
        let count = self.members.len();
        let indexes: Vec<(usize, usize)> = (0..count)
            .flat_map(|from| (0..count).map(move |to| (from, to)))
            .filter(|(from, to)| from != to)
            .collect();
        let listen = || {
            let port = server::free_port();
            TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("a free port")
        };
        let election: Vec<TcpListener> = indexes.iter().map(|_| listen()).collect();
        let port_of = |from: usize, to: usize| {
            let place = indexes.iter().position(|pair| *pair == (from, to)).expect("a pair");
            election[place].local_addr().expect("bound").port()
        };
        let openings: Vec<Opening> =
            indexes.iter().map(|(from, to)| Opening::Election { back: port_of(*to, *from) }).collect();
        for (((from, to), election), opening) in indexes.into_iter().zip(election).zip(openings) {
            let (there, back) = (&self.ways[from][to], &self.ways[to][from]);
            let target = &self.members[to];
            self.pairs.push(Pair {
                from,
                to,
                quorum: Proxy::start(listen(), target.quorum_port, there, back, Opening::Plain),
                election: Proxy::start(election, target.election_port, there, back, opening),
            });
        }
    }

    /// An ensemble that serves: one leads, all others follow.
    pub fn start(kinds: &[Kind], shape: Shape) -> Self {
        let mut cluster = Self::new(kinds, shape);
        cluster.join_all(0..kinds.len());
        cluster
    }

    /// Three servers, of which the last leads. With [`Self::start`], the leader depends on which servers are up first.
    pub fn start_led_by_last(kinds: &[Kind; 3], shape: Shape) -> Self {
        let mut cluster = Self::new(kinds, shape);
        // Two make a quorum, and the larger id wins.
        cluster.launch(2);
        cluster.launch(1);
        assert_eq!(cluster.leader(), 2);
        cluster.join(0);
        cluster
    }

    /// A server's line as `me` sees it: its own with the ports that it binds, the others behind their proxies.
    pub fn server_line(&self, me: usize, index: usize) -> String {
        let member = &self.members[index];
        let pair = self.pairs.iter().find(|pair| (pair.from, pair.to) == (me, index));
        let (quorum, election) = pair.map_or((member.quorum_port, member.election_port), |pair| {
            (pair.quorum.port, pair.election.port)
        });
        let is_stranger = index + 1 == self.members.len();
        let own = self.shape.hosts.get(index).map(Ipv4Addr::to_string);
        let host = self.shape.host.map(str::to_owned).or(own).unwrap_or("127.0.0.1".to_owned());
        let host = self.shape.stranger.filter(|_| is_stranger).map_or(host, str::to_owned);
        let mut line = format!("server.{}={host}:{quorum}:{election}", index + 1);
        if let (Some(host), Some((quorum, election))) = (self.shape.second_host, member.second_ports) {
            line.push_str(&format!("|{host}:{quorum}:{election}"));
        }
        if self.observes(index) {
            line.push_str(":observer");
        }
        if self.shape.lists_client_ports {
            line.push_str(&format!(";{}", self.address(index)));
        }
        line
    }

    /// From now on a server's line has other ports for its peers.
    pub fn move_ports(&mut self, index: usize) {
        let member = &mut self.members[index];
        (member.quorum_port, member.election_port) = (server::free_port(), server::free_port());
    }

    /// A server's zoo.cfg.
    pub fn zoo_cfg(&self, index: usize) -> PathBuf {
        server::config_path(&self.members[index].home, self.members[index].client_port)
    }

    /// From its next start on each server's configuration has all servers.
    pub fn name_all(&mut self) {
        (self.shape.unnamed, self.shape.versioned) = (0, 0);
    }

    /// From its next start on each server has these further lines, in place of those before.
    pub fn set_lines(&mut self, lines: Vec<String>) {
        self.shape.lines = lines;
    }

    /// Starts a server, and waits until all running servers serve.
    pub fn join(&mut self, index: usize) {
        self.join_all([index]);
    }

    /// The same for several servers, which start together.
    pub fn join_all(&mut self, indexes: impl IntoIterator<Item = usize>) {
        indexes.into_iter().for_each(|index| self.launch(index));
        self.await_all();
    }

    /// Starts a server that does not run, and does not wait for it.
    pub fn launch(&mut self, index: usize) {
        self.launch_knowing(index, &Vec::from_iter(0..self.members.len() - usize::from(self.shape.unnamed)));
    }

    /// The same with the lines of these servers alone.
    pub fn launch_knowing(&mut self, index: usize, known: &[usize]) {
        let mut lines: Vec<String> = known.iter().map(|other| self.server_line(index, *other)).collect();
        if index < self.shape.versioned.into() {
            let path = self.members[index].home.join("zoo.cfg.dynamic.100000000");
            std::fs::create_dir_all(&self.members[index].home).expect("a directory");
            std::fs::write(&path, lines.join("\n")).expect("a file");
            lines = vec![format!("dynamicConfigFile={}", path.display())];
        }
        for (key, value) in [
            ("initLimit=", 25 * self.start_factor()),
            ("syncLimit=", self.shape.sync_limit_ticks.unwrap_or(SYNC_LIMIT_TICKS)),
            ("leaderTimeout=", self.shape.leader_timeout_ms.unwrap_or(LEADER_TIMEOUT_MS)),
            ("maxSessionTimeout=", LONG_SESSION_MS.cast_unsigned()),
        ] {
            if !self.shape.lines.iter().any(|line| line.starts_with(key)) {
                lines.push(format!("{key}{value}"));
            }
        }
        lines.extend(self.shape.lines.iter().cloned());
        if self.observes(index) {
            lines.push("peerType=observer".to_owned());
        }
        if let Some(host) = self.shape.hosts.get(index) {
            lines.push(format!("clientPortAddress={host}"));
        }
        self.spawn(index, Settings { lines, ..Settings::default() });
    }

    /// The same with the configuration files as the server has left them.
    pub fn relaunch(&mut self, index: usize) {
        self.spawn(index, Settings { keeps_config: true, ..Settings::default() });
    }

    fn spawn(&mut self, index: usize, settings: Settings) {
        let address = self.address(index);
        let member = &mut self.members[index];
        assert!(member.server.is_none(), "server {} runs already", index + 1);
        let java_flags = self.shape.java_flags.clone();
        let own = self.shape.launchers.get(index).into_iter().flatten();
        let launcher = self.launcher.iter().chain(own).cloned().collect();
        let settings = Settings { tick_ms: TICK_MS, java_flags, launcher, id: Some(index + 1), ..settings };
        let mut server = Server::launch(member.kind, &member.home, member.client_port, &settings);
        server.address = address;
        member.server = Some(server);
    }

    /// The same, behind a launcher that has another file system at its data directory; `myid` is the file there.
    pub fn launch_behind(&mut self, index: usize, launcher: Vec<String>, myid: &Path) {
        if !myid.exists() {
            std::fs::write(myid, format!("{}\n", index + 1)).expect("myid");
        }
        self.launcher = launcher;
        self.launch(index);
        self.launcher = Vec::new();
    }

    /// The same, with every word to the kernel written to `trace`.
    pub fn launch_traced(&mut self, index: usize, trace: &Path) {
        self.launcher = crate::trace::launcher(trace);
        self.launch(index);
        self.launcher = Vec::new();
    }

    /// Its directory, in which the data directory is.
    pub fn home(&self, index: usize) -> &Path {
        &self.members[index].home
    }

    /// What it has written to stdout and stderr in all its lives.
    pub fn log_text(&self, index: usize) -> String {
        let Member { home, client_port, .. } = &self.members[index];
        let bytes = std::fs::read(server::log_path(home, *client_port)).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Where it listens for learners.
    pub fn quorum_port(&self, index: usize) -> u16 {
        self.members[index].quorum_port
    }

    /// Where it listens for votes.
    pub fn election_port(&self, index: usize) -> u16 {
        self.members[index].election_port
    }

    /// Keeps the directories of all servers beyond the end of the test, and says where they are.
    pub fn keep(&self) {
        if !self.is_kept.swap(true, Ordering::Relaxed) {
            eprintln!("kept: {}", self.directory.path().display());
        }
    }

    /// The number of servers, running or not.
    pub fn size(&self) -> usize {
        self.members.len()
    }

    /// Whose server it is.
    pub fn kind(&self, index: usize) -> Kind {
        self.members[index].kind
    }

    /// From its next start on, the server is of this kind, on the same directory.
    pub fn become_kind(&mut self, index: usize, kind: Kind) {
        assert!(self.members[index].server.is_none(), "server {} runs", index + 1);
        self.members[index].kind = kind;
    }

    /// Where clients connect.
    pub fn address(&self, index: usize) -> SocketAddr {
        let host = self.shape.hosts.get(index).copied().unwrap_or(Ipv4Addr::LOCALHOST);
        SocketAddr::from((host, self.members[index].client_port))
    }

    /// Where clients of the whole ensemble connect.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        (0..self.members.len()).map(|index| self.address(index)).collect()
    }

    /// Takes a session up on this server, once it has seen what the client has: until then it says nothing (C6), and
    /// client libraries try again.
    pub fn resume(&self, index: usize, ticket: &Handshake) -> Result<Client, Refusal> {
        let begun = Instant::now();
        loop {
            match Client::handshake(self.address(index), ticket) {
                Err(Refusal::Closed) if begun.elapsed() < DEADLINE => pause_polling(begun),
                outcome => return outcome,
            }
        }
    }

    /// A running server.
    pub fn server(&self, index: usize) -> &Server {
        self.members[index].server.as_ref().unwrap_or_else(|| panic!("server {} does not run", index + 1))
    }

    /// Does it run?
    pub fn is_running(&self, index: usize) -> bool {
        self.members[index].server.is_some()
    }

    /// Its data directory.
    pub fn data_dir(&self, index: usize) -> PathBuf {
        self.members[index].home.join("data")
    }

    /// kill -9.
    pub fn kill(&mut self, index: usize) {
        self.members[index].server.take().unwrap_or_else(|| panic!("server {} runs", index + 1)).kill();
    }

    /// SIGTERM, and the end of the process.
    pub fn stop(&mut self, index: usize) {
        self.members[index].server.take().unwrap_or_else(|| panic!("server {} runs", index + 1)).stop();
    }

    /// Waits for a server to end by itself.
    pub fn await_end(&mut self, index: usize) -> std::process::ExitStatus {
        self.members[index].server.take().unwrap_or_else(|| panic!("server {} runs", index + 1)).ended()
    }

    /// The mode of a server that is not frozen, for assertions: unlike [`Self::modes`], this waits for a slow reply.
    pub fn mode(&self, index: usize) -> Option<String> {
        server::mode(self.server(index).address, DEADLINE)
    }

    /// The mode of every server, for polling. `None` if the server is not serving, or is slow to reply.
    pub fn modes(&self) -> Vec<Option<String>> {
        self.members.iter().map(|member| member.server.as_ref().and_then(Server::mode)).collect()
    }

    /// The servers that say that they lead.
    pub fn leaders(&self) -> Vec<usize> {
        let modes = self.modes();
        (0..modes.len()).filter(|index| modes[*index].as_deref() == Some("leader")).collect()
    }

    /// The one leader, once there is one.
    pub fn leader(&self) -> usize {
        // From the same answers: a busy server may be late with the next one.
        let found = std::cell::Cell::new(0);
        self.await_modes("one leader", |modes| {
            let mut leaders = (0..modes.len()).filter(|index| modes[*index].as_deref() == Some("leader"));
            leaders.next().inspect(|index| found.set(*index)).is_some() && leaders.next().is_none()
        });
        found.get()
    }

    /// Some server that runs and does not lead.
    pub fn follower(&self) -> usize {
        let leader = self.leader();
        let mut others = (0..self.size()).filter(|index| *index != leader && self.is_running(*index));
        others.next_back().expect("a second server runs")
    }

    /// Waits until one server leads and all others that run follow it, or observe.
    pub fn await_all(&self) {
        let running: Vec<usize> = (0..self.size()).filter(|index| self.is_running(*index)).collect();
        let observers = running.iter().filter(|index| self.observes(**index)).count();
        self.await_modes("a leader, followers and observers", |modes| {
            let count = |wanted: &str| modes.iter().filter(|mode| mode.as_deref() == Some(wanted)).count();
            count("leader") == 1
                && count("observer") == observers
                && count("follower") == running.len() - 1 - observers
        });
    }

    /// The factor for waits that include a server's start. Java needs 2 s of CPU time for it, which is long on a busy machine.
    fn start_factor(&self) -> u32 {
        if self.members.iter().any(|member| member.kind == Kind::Apache) { 3 } else { 1 }
    }

    /// Whether the server has no vote.
    fn observes(&self, index: usize) -> bool {
        index + self.shape.observers >= self.size()
    }

    /// Waits until the modes of all servers are as wanted.
    pub fn await_modes(&self, what: &str, wanted: impl Fn(&[Option<String>]) -> bool) {
        let begun = Instant::now();
        loop {
            let modes = self.modes();
            if wanted(&modes) {
                return;
            }
            assert!(begun.elapsed() < DEADLINE * self.start_factor(), "no {what}: {modes:?}");
            pause_polling(begun);
        }
    }

    /// Rules everything that `from` sends to `to`.
    pub fn set_way(&self, from: usize, to: usize, way: Way) {
        assert!(self.shape.proxied, "only a proxied ensemble has ways");
        self.ways[from][to].set(way);
    }

    /// The bytes that the proxies have carried from `from` to `to`.
    pub fn carried_bytes(&self, from: usize, to: usize) -> u64 {
        self.ways[from][to].passed_bytes()
    }

    /// Nothing between this server and all others.
    pub fn isolate(&self, index: usize) {
        for other in (0..self.size()).filter(|other| *other != index) {
            self.set_way(index, other, Way::Hold);
            self.set_way(other, index, Way::Hold);
        }
    }

    /// All directions pass.
    pub fn heal(&self) {
        for from in 0..self.size() {
            for to in 0..self.size() {
                self.set_way(from, to, Way::Pass);
            }
        }
    }

    /// Cuts these servers off from the others, whose connections to them are reset. These servers notice nothing.
    pub fn cut_off_silently(&self, group: &[usize]) {
        for pair in self.pairs.iter().filter(|pair| !group.contains(&pair.from) && group.contains(&pair.to)) {
            self.set_way(pair.from, pair.to, Way::Hold);
            self.set_way(pair.to, pair.from, Way::Hold);
            pair.quorum.reset_diallers();
        }
    }

    /// Ends all connections of this server with others; what was held is lost.
    pub fn break_links(&self, index: usize) {
        for pair in self.pairs.iter().filter(|pair| pair.from == index || pair.to == index) {
            pair.quorum.break_all();
            pair.election.break_all();
        }
    }
}

/// The directories of a failed test are kept: what each server logged tells whose fault it was.
impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.keep();
        }
        // A server that panicked fails the test here at the latest.
        self.directory.disable_cleanup(true);
        self.members.iter_mut().for_each(|member| drop(member.server.take()));
        self.directory.disable_cleanup(self.is_kept.load(Ordering::Relaxed));
    }
}
