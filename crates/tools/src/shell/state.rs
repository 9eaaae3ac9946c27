//! What the shell keeps between commands, and the thread that keeps its session alive.

use super::{
    error::{AtPath, CommandError, CommandResult},
    options::ShellOptions,
    output::ShellOutput,
    queued::OpenTransaction,
};
use crate::connection::ClientSettings;
use std::{
    collections::VecDeque,
    fs,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};
use zkfast_client::{
    ChildNames, Client, ClientError, ClientEvent, ClientState, ConnectString, Request, Response, Visit, Walk,
};
use zkfast_config::{ContainerMemory, StartError, available_memory};

/// zkCli's default session timeout.
const TIMEOUT_MS_DEFAULT: i32 = 30_000;
/// How long a command waits for a session that has lost its server: enough for an election.
pub(super) const RECONNECT_WAIT: Duration = Duration::from_secs(5);
/// How often that wait checks for Ctrl-C.
const CONNECT_SLICE: Duration = Duration::from_millis(500);
/// How often the keep-alive thread reads events and sends due pings.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(50);
/// Bytes of earlier commands that `history` and `redo` can reach.
const HISTORY_BYTES_MAX: usize = 4 << 20;
/// A long list of children is read in pages. Smaller pages than this would need too many requests.
const PAGE_BYTES_MIN: usize = 1 << 20;
/// The keep-alive thread prints events in pieces of about this size.
const IDLE_TEXT_BYTES_MAX: usize = 1 << 16;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The latest commands, numbered from 0.
#[derive(Default)]
pub(super) struct CommandHistory {
    lines: VecDeque<String>,
    bytes: usize,
    /// The number of the next command.
    pub(super) count: usize,
}

impl CommandHistory {
    pub(super) fn get(&self, number: usize) -> Option<&str> {
        self.lines.get(number.checked_sub(self.count - self.lines.len())?).map(String::as_str)
    }

    pub(super) fn push(&mut self, line: &str) {
        while self.bytes > HISTORY_BYTES_MAX {
            self.bytes -= self.lines.pop_front().map_or(self.bytes, |line| line.len());
        }
        self.lines.push_back(line.to_owned());
        self.bytes += line.len();
        self.count += 1;
    }

    pub(super) fn replace_last(&mut self, line: &str) {
        self.bytes -= self.lines.pop_back().map_or(0, |last| last.len());
        self.count -= 1;
        self.push(line);
    }
}

/// What the current session has done.
#[derive(Default)]
pub(super) struct SessionFacts {
    /// The `user:password` of each digest login.
    pub(super) digest_logins: Vec<String>,
    pub(super) has_created_ephemerals: bool,
    has_been_disconnected: bool,
    /// The login of `--digest-file` or `ZKFAST_LOGIN` has been sent.
    has_sent_digest: bool,
}

pub(super) struct Shell {
    /// Locked for one request at a time, and never while printing. A stalled reader of the output must not
    /// block the pings, or the session would expire.
    client: Arc<Mutex<Client>>,
    settings: ClientSettings,
    digest: Option<String>,
    /// The server list as the user typed it.
    pub(super) server_text: String,
    pub(super) servers: ConnectString,
    /// The servers come from `-server` or `connect`, and not from `ZKFAST_SERVER` or the default.
    pub(super) is_server_typed: bool,
    /// For a printed command that connects as this shell does.
    pub(super) credential_options: String,
    pub(super) waits_for_connection: bool,
    pub(super) session: SessionFacts,
    pub(super) output: ShellOutput,
    pub(super) history: CommandHistory,
    /// The commands since `multi`.
    pub(super) transaction: Option<OpenTransaction>,
    pub(super) prints_watches: bool,
    /// The shell runs one command from its arguments, and then ends. It reads no commands from stdin.
    pub(super) runs_one_command: bool,
    /// The line editor runs, and handles SIGINT.
    pub(super) has_editor: bool,
    /// Set by Ctrl-C at the line editor's terminal, and by a deferred signal.
    pub(super) interrupt: Arc<AtomicBool>,
    pub(super) exit_code: u8,
    pub(super) has_quit: bool,
    /// Whether a word is a command of `zkfast` itself.
    pub(super) is_verb: fn(&str) -> bool,
}

impl Shell {
    /// A shell that has not connected yet.
    pub(super) fn new(options: &ShellOptions) -> Result<Self, StartError> {
        let mut servers = options.connection.servers()?;
        if options.ignores_chroot {
            servers.chroot = "/".to_owned();
        }
        let digest = options.connection.digest()?;
        let mut settings = options.connection.client_settings(options.config_dir.as_deref())?;
        let session = &mut settings.options.session;
        session.timeout_ms = options.session_timeout_ms.unwrap_or(TIMEOUT_MS_DEFAULT);
        session.accepts_read_only = options.accepts_read_only;
        // As in Java, each server gets its share of the session timeout.
        let timeout = Duration::from_millis(session.timeout_ms.unsigned_abs().into());
        let share = timeout / u32::try_from(servers.servers.len()).unwrap_or(u32::MAX);
        session.connect_timeout = share.clamp(Duration::from_secs(1), Duration::from_secs(10));
        Ok(Self {
            client: Arc::new(Mutex::new(new_client(&servers, &settings))),
            session: SessionFacts::default(),
            settings,
            digest,
            server_text: options.connection.server_text(),
            servers,
            is_server_typed: !options.connection.server.is_empty(),
            credential_options: options.connection.credential_options(),
            waits_for_connection: options.waits_for_connection,
            output: ShellOutput::new(options.is_json, super::is_zk_cli()),
            history: CommandHistory::default(),
            transaction: None,
            prints_watches: true,
            runs_one_command: false,
            has_editor: false,
            interrupt: Arc::default(),
            exit_code: 0,
            has_quit: false,
            is_verb: |_| false,
        })
    }

    pub(super) fn client(&self) -> MutexGuard<'_, Client> {
        lock(&self.client)
    }

    /// Sends all requests, and then waits for their replies.
    pub(super) fn call_all<'a>(
        &self,
        requests: impl Iterator<Item = Request<'a>>,
    ) -> Vec<Result<Response, ClientError>> {
        let mut client = self.client();
        // Without a connection, each request would try to connect again.
        if let Err(error) = client.wait_connected(Duration::ZERO) {
            return requests.map(|_| Err(error.clone())).collect();
        }
        let pending = Vec::from_iter(requests.map(|request| client.submit(request)));
        pending.into_iter().map(|pending| client.wait(pending)).collect()
    }

    /// Connects and logs in, unless that is done. `path` is only for error messages.
    pub(super) fn connect(&mut self, path: &str) -> CommandResult {
        // The granted timeout is 0 until a server has accepted the session.
        let is_new = self.client().granted().timeout_ms == 0;
        let timeout = match (self.waits_for_connection, is_new) {
            (true, _) => {
                Duration::from_millis(self.settings.options.session.timeout_ms.unsigned_abs().into())
            }
            (false, true) => Duration::ZERO,
            (false, false) => RECONNECT_WAIT,
        };
        self.output.flush()?;
        let began = Instant::now();
        loop {
            let left = timeout.saturating_sub(began.elapsed());
            let outcome = self.client().wait_connected(left.min(CONNECT_SLICE));
            if left <= CONNECT_SLICE || !matches!(outcome, Err(ClientError::Unreachable(_))) {
                outcome.at(path)?;
                if let Some(digest) = self.digest.as_ref().filter(|_| !self.session.has_sent_digest) {
                    self.client().add_auth("digest", Some(digest.as_bytes())).at(path)?;
                    self.session.has_sent_digest = true;
                    self.session.digest_logins.push(digest.clone());
                }
                return self.print_events();
            }
            self.check_interrupt()?;
        }
    }

    /// Ends the session, and prepares a new one with these servers.
    pub(super) fn replace_session(&mut self, text: &str, servers: ConnectString) -> CommandResult {
        self.client().close();
        self.print_events()?;
        *self.client() = new_client(&servers, &self.settings);
        (self.server_text, self.servers) = (text.to_owned(), servers);
        self.session = SessionFacts::default();
        Ok(())
    }

    /// The next node of a walk.
    pub(super) fn next_node(&mut self, walk: &mut Walk) -> Result<Option<Visit>, CommandError> {
        self.check_interrupt()?;
        self.output.count_node()?;
        let mut client = self.client();
        client.enable_keeper_operations();
        Ok(walk.next(&mut client))
    }

    /// The next name of a list, unless the user has interrupted the command.
    pub(super) fn next_name(&mut self, names: &mut ChildNames) -> Result<Option<String>, CommandError> {
        self.check_interrupt()?;
        names.next(&mut self.client()).at(names.parent())
    }

    /// Fails if the file `name` is standard input, and that carries the commands.
    pub(super) fn require_unused_stdin(&self, name: &str) -> CommandResult {
        if matches!(name, "-" | "/dev/stdin") && !self.runs_one_command {
            return Err(CommandError::invalid("Standard input carries the commands. Name a file."));
        }
        Ok(())
    }

    pub(super) fn check_interrupt(&self) -> CommandResult {
        if self.interrupt.load(Ordering::Relaxed) { Err(CommandError::Interrupted) } else { Ok(()) }
    }

    /// Ends a command: prints its error and the events that came with it, and keeps its exit code.
    pub(super) fn end_command(&mut self, outcome: CommandResult) {
        self.output.progress.end();
        // `quit` keeps the code of the command before it.
        if !self.has_quit {
            self.exit_code = 0;
        }
        self.record_error(outcome);
        if !self.has_quit {
            let printed = self.print_events().and_then(|()| self.output.flush());
            self.record_error(printed);
        }
    }

    fn record_error(&mut self, outcome: CommandResult) {
        let Err(error) = outcome else { return };
        if let Some(transaction) = &mut self.transaction {
            transaction.has_failed = true;
        }
        if !error.is_silent() {
            self.output.error(&error);
        }
        self.exit_code = error.exit_code();
        self.has_quit |= matches!(error, CommandError::Output(_));
    }

    /// zkCli closes its session on `quit` only, so the ephemeral nodes of a script outlive it by the session timeout. A session
    /// without ephemeral nodes is closed: that has no visible effect, and the servers need not expire it.
    pub(super) fn finish(&mut self) {
        if self.transaction.take().is_some() {
            self.output.error(&CommandError::invalid("The transaction was discarded without 'commit'."));
            self.exit_code = self.exit_code.max(1);
        }
        // The thread that pings runs until the process ends, and would sometimes print the session's end.
        self.prints_watches = false;
        if !self.session.has_created_ephemerals {
            self.client().close();
        }
    }

    pub(super) fn prompt(&self) -> String {
        let state = match self.client().state() {
            ClientState::Disconnected => "CONNECTING",
            ClientState::Connected => "CONNECTED",
            ClientState::ConnectedReadOnly => "CONNECTEDREADONLY",
            ClientState::AuthFailed => "AUTH_FAILED",
            ClientState::Expired | ClientState::Closed => "CLOSED",
        };
        let multi = if self.transaction.is_some() { " multi" } else { "" };
        format!("[zk: {}({state}) {}{multi}] ", self.server_text, self.history.count)
    }

    pub(super) fn print_events(&mut self) -> CommandResult {
        while let Some(event) = { self.client().take_event() } {
            self.print_event(&event)?;
        }
        Ok(())
    }

    pub(super) fn print_event(&mut self, event: &ClientEvent) -> CommandResult {
        self.event_text(event).map_or(Ok(()), |text| self.output.line(&text))
    }

    /// `None` for an event that is not shown. The expected start and end of a session are shown only if the
    /// shell mimics zkCli.
    fn event_text(&mut self, event: &ClientEvent) -> Option<String> {
        let is_unexpected = match event {
            ClientEvent::State(ClientState::Disconnected) => {
                self.session.has_been_disconnected = true;
                true
            }
            ClientEvent::State(ClientState::Connected) => self.session.has_been_disconnected,
            ClientEvent::State(ClientState::Closed) | ClientEvent::LoggedIn => false,
            _ => true,
        };
        // A single command from the arguments prints no state changes. Its error reports a lost session.
        let is_wanted = is_unexpected && !(self.runs_one_command && matches!(event, ClientEvent::State(_)));
        (self.prints_watches && (is_wanted || self.output.mimics_zk_cli)).then(|| self.output.event(event))
    }

    /// Reads what has arrived while no command runs, and returns the text of its events.
    fn idle_events(&mut self) -> String {
        let mut text = String::new();
        // A script that has not needed a server yet does not connect.
        let is_wanted = self.client().granted().timeout_ms != 0 || self.output.mimics_zk_cli;
        while is_wanted
            && text.len() < IDLE_TEXT_BYTES_MAX
            && let Some(event) = { self.client().next_event(Duration::ZERO) }
        {
            text.extend(self.event_text(&event).map(|line| line + "\n"));
        }
        text
    }
}

/// The shell as its threads share it. The main thread holds the lock while a command runs.
#[derive(Clone)]
pub(super) struct SharedShell {
    shell: Arc<Mutex<Shell>>,
    client: Arc<Mutex<Client>>,
}

impl SharedShell {
    pub(super) fn new(shell: Shell) -> Self {
        Self { client: Arc::clone(&shell.client), shell: Arc::new(Mutex::new(shell)) }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Shell> {
        lock(&self.shell)
    }

    pub(super) fn client(&self) -> MutexGuard<'_, Client> {
        lock(&self.client)
    }

    /// Starts the thread that pings, and that hands `print` the events that arrive between commands.
    pub(super) fn keep_alive(&self, mut print: impl FnMut(String) + Send + 'static) {
        let shared = self.clone();
        let keeper = move || {
            loop {
                let text = shared.shell.try_lock().map(|mut shell| shell.idle_events()).unwrap_or_default();
                if !text.is_empty() {
                    print(text);
                    continue;
                }
                if let Ok(mut client) = shared.client.try_lock() {
                    client.keep_alive();
                }
                thread::sleep(KEEP_ALIVE_INTERVAL);
            }
        };
        if let Err(error) = thread::Builder::new().name("keep-alive".to_owned()).spawn(keeper) {
            eprintln!(
                "zkfast: cannot spawn a thread: {error}. The session expires if the shell is left idle."
            );
        }
    }
}

/// The shell may run in the container of a server whose tree is full. So a page of names takes 1/4 of the
/// free memory, and the kernel is asked to kill the shell before any other process there.
fn new_client(servers: &ConnectString, settings: &ClientSettings) -> Client {
    if ContainerMemory::read().is_some() {
        let _ = fs::write("/proc/self/oom_score_adj", "1000");
    }
    let mut client = settings.client(servers.clone());
    if let Some(free_bytes) = available_memory() {
        client.set_page_bytes((free_bytes as usize / 4).max(PAGE_BYTES_MIN));
    }
    client
}
