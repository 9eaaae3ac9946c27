//! Servers whose files the test writes once, as an operator does. From then on they are the servers' own.

use std::{
    collections::BTreeMap,
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    process::{Child, Command},
    time::{Duration, Instant},
};
use support::{Client, DEADLINE, Kind, Ran, Settings, script, server};

/// The super user of [`RECONFIG`].
pub const SUPER: &str = "super:test";

pub const RECONFIG: &str = "reconfigEnabled=true\nstandaloneEnabled=false\n\
                            DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=\n";

pub struct Fleet {
    home: tempfile::TempDir,
    /// By id: the client, quorum and election port.
    pub ports: BTreeMap<u8, [u16; 3]>,
    running: BTreeMap<u8, Child>,
}

/// Waits until `is_so`.
#[track_caller]
pub fn eventually(what: &str, mut is_so: impl FnMut() -> bool) {
    let deadline = Instant::now() + DEADLINE;
    while !is_so() {
        assert!(Instant::now() < deadline, "never: {what}");
        // Polled: servers tell nobody of their roles and files.
        std::thread::sleep(Duration::from_millis(10));
    }
}

impl Fleet {
    /// Ports for the ids 1 to 5. Nothing runs.
    pub fn new() -> Self {
        let ports = (1..=5).map(|id| (id, [(); 3].map(|()| server::free_port()))).collect();
        Self { home: support::directory(), ports, running: BTreeMap::new() }
    }

    /// An ensemble of these servers that serves. `settings` are lines of each zoo.cfg.
    pub fn serving(kinds: &[Kind], settings: &str) -> Self {
        let mut fleet = Self::new();
        let ids: Vec<u8> = (1..).take(kinds.len()).collect();
        for (id, kind) in ids.iter().zip(kinds) {
            fleet.configure(*id, &format!("{settings}{}", fleet.lines(&ids)));
            fleet.start(*id, *kind);
        }
        ids.iter().for_each(|id| fleet.await_mode(*id, &["leader", "follower"]));
        fleet
    }

    /// `role` is empty, or begins with a colon.
    pub fn line(&self, id: u8, role: &str) -> String {
        let [client, quorum, election] = self.ports[&id];
        format!("server.{id}=127.0.0.1:{quorum}:{election}{role};127.0.0.1:{client}")
    }

    pub fn lines(&self, ids: &[u8]) -> String {
        ids.iter().map(|id| self.line(*id, ":participant") + "\n").collect()
    }

    pub fn address(&self, id: u8) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.ports[&id][0]).into()
    }

    pub fn file(&self, id: u8, name: &str) -> PathBuf {
        self.home.path().join(id.to_string()).join(name)
    }

    pub fn read(&self, id: u8, name: &str) -> String {
        fs::read_to_string(self.file(id, name)).unwrap_or_default()
    }

    /// Writes `myid`, and a zoo.cfg that ends with `lines`.
    pub fn configure(&self, id: u8, lines: &str) {
        let data = self.file(id, "data");
        fs::create_dir_all(&data).expect("a directory");
        fs::write(data.join("myid"), id.to_string()).expect("myid");
        let common = "# The operator's comment.\ntickTime=500\ninitLimit=20\nsyncLimit=10\npreAllocSize=1024\n\
                      admin.enableServer=false\n4lw.commands.whitelist=*\n";
        fs::write(self.file(id, "zoo.cfg"), format!("{common}dataDir={}\n{lines}", data.display()))
            .expect("zoo.cfg");
    }

    pub fn start(&mut self, id: u8, kind: Kind) {
        let log = fs::File::options().create(true).append(true).open(self.file(id, "log")).expect("a log");
        let mut command = server::command(kind, &self.file(id, "zoo.cfg"), &Settings::default());
        let child = command.stdout(log.try_clone().expect("a handle")).stderr(log).spawn().expect("a server");
        assert!(self.running.insert(id, child).is_none(), "server {id} runs already");
    }

    pub fn kill(&mut self, id: u8) {
        let mut child = self.running.remove(&id).expect("a running server");
        let _ = child.kill();
        child.wait().expect("its end");
    }

    /// SIGTERM, and a clean end.
    pub fn stop(&mut self, id: u8) {
        let child = self.running.get_mut(&id).expect("a running server");
        server::terminate(child);
        assert!(server::wait(child, DEADLINE).is_some_and(|status| status.success()), "server {id} stops");
        self.running.remove(&id);
    }

    pub fn mode(&self, id: u8) -> Option<String> {
        let reply = server::four_letter_within(self.address(id), "srvr", Duration::from_millis(500))?;
        reply.lines().find_map(|line| line.strip_prefix("Mode: ")).map(str::to_owned)
    }

    #[track_caller]
    pub fn await_mode(&self, id: u8, modes: &[&str]) {
        eventually(&format!("server {id} is {modes:?}"), || {
            self.mode(id).is_some_and(|mode| modes.contains(&&*mode))
        });
    }

    pub fn leader(&self) -> u8 {
        let mut leader = None;
        eventually("a leader", || {
            leader = self.running.keys().copied().find(|id| self.mode(*id).as_deref() == Some("leader"));
            leader.is_some()
        });
        leader.expect("a leader")
    }

    pub fn client(&self, id: u8) -> Client {
        Client::connect(self.address(id), 10_000)
    }

    /// Runs zkfast with `words`, and `digest` in `ZKFAST_DIGEST`.
    pub fn zkfast_as(&self, digest: &str, words: &[&str]) -> Ran {
        let output = script::run(Command::new(support::program()).args(words).env("ZKFAST_DIGEST", digest));
        let (out, err) = (script::text(&output.stdout), script::text(&output.stderr));
        println!("$ zkfast {}\n{out}{err}", words.join(" "));
        Ran { code: output.status.code().unwrap_or(-1), out, err }
    }

    /// Runs `zkfast members` as the super user, through server `id`.
    pub fn members(&self, id: u8, words: &[&str]) -> Ran {
        let server = self.address(id).to_string();
        self.zkfast_as(SUPER, &[&["members"], words, &["--server", &server]].concat())
    }

    /// Runs a verb on the zoo.cfg of server `id`.
    pub fn on_config(&self, id: u8, words: &[&str]) -> Ran {
        self.zkfast_as("", &[words, &[self.file(id, "zoo.cfg").to_str().expect("UTF-8")]].concat())
    }

    /// Adds server `id` through server `via` and starts it, as `zkfast members add` says to.
    pub fn add_observer(&mut self, via: u8, id: u8, kind: Kind) {
        let added = self
            .members(via, &["add", &self.line(id, "")])
            .expect(0, &[&self.line(id, ":observer"), "Done."]);
        let (_, advice) = added.out.split_once("Start server").expect("advice");
        let lines: String =
            advice.lines().filter_map(|line| Some(format!("{}\n", line.strip_prefix("  ")?))).collect();
        self.configure(id, &format!("{}\n{lines}", RECONFIG.lines().last().expect("the super user")));
        self.start(id, kind);
        self.await_mode(id, &["observer"]);
        assert!(!self.read(id, "log").contains("peerType says"), "no warning of a key that is not set");
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        self.running.keys().copied().collect::<Vec<_>>().into_iter().for_each(|id| self.kill(id));
        for id in self.ports.keys() {
            let log = self.read(*id, "log");
            if std::thread::panicking() {
                let lines: Vec<_> = log.lines().filter(|line| !line.starts_with("\tat ")).collect();
                eprintln!("--- server {id} ---\n{}", lines[lines.len().saturating_sub(30)..].join("\n"));
            } else {
                assert!(!log.contains("panicked at"), "server {id}:\n{log}");
            }
        }
    }
}
