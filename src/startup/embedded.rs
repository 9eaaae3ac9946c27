//! A server inside another program. A supervisor thread starts it, restarts it after a restore, and stops it.

use super::{
    checks,
    serve::{Ended, RunningServer},
    signals::StopCause,
};
use crate::runtime::memory;
use socket2::{Domain, Socket, Type};
use std::{
    collections::BTreeMap,
    fmt, fs, io,
    net::{Ipv4Addr, SocketAddr},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::mpsc::{self, Sender},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};
use tempfile::TempDir;
use zkfast_config::{JavaFlags, MemoryLimit, StartError, error::Typo};
use zkfast_host::launch::{address::reachable, arguments::Arguments, kerberos, options::ServeOptions};

/// The keys of a temporary server, besides `dataDir`.
const TEMPORARY_KEYS: [(&str, &str); 5] = [
    ("clientPort", "0"),
    ("clientPortAddress", "127.0.0.1"),
    ("maxClientCnxns", "0"),
    ("admin.enableServer", "false"),
    ("4lw.commands.whitelist", "*"),
];

/// How long a member may take to bind its quorum and election ports. Apache tries for 3 s.
const BIND_TIMEOUT: Duration = Duration::from_secs(5);

/// Why an [`EmbeddedServer`] could not start or stop. The message gives the cause and how to fix it.
#[derive(thiserror::Error)]
#[error(transparent)]
pub struct Error(StartError);

/// Prints the message, because that is what `unwrap` shows.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// A ZooKeeper server in this process. Dropping it stops it.
///
/// Starting and stopping block the calling thread. The [crate's page](crate) has an example.
#[derive(Debug)]
#[must_use = "the server stops when it is dropped"]
pub struct EmbeddedServer {
    arguments: Arguments,
    address: SocketAddr,
    data_dir: PathBuf,
    supervisor: Option<Supervisor>,
    /// Keeps the kernel from assigning the client port to another socket while the server is stopped.
    reservation: Option<(Socket, u16)>,
    temporary: Option<TempDir>,
}

impl EmbeddedServer {
    /// Starts a standalone server for a test, on a free loopback port. Its data directory is deleted on drop.
    ///
    /// It has 2 cores, no AdminServer and no limit on connections, and answers all four-letter commands.
    ///
    /// # Errors
    /// If no directory, port or thread is available.
    pub fn temporary() -> Result<Self, Error> {
        Self::temporary_with(&[])
    }

    /// Like [`temporary`](Self::temporary), with `zoo.cfg` keys and values that add to its defaults or replace them.
    ///
    /// A `dataDir` that is set here is not deleted.
    ///
    /// # Errors
    /// The errors of [`from_file`](Self::from_file). A misspelt key is an error too, whereas in a file it
    /// only causes a warning.
    pub fn temporary_with(keys: &[(&str, &str)]) -> Result<Self, Error> {
        let (home, file) = write_temporary(keys).map_err(|error| {
            Error(StartError::new(
                format!("cannot write a temporary zoo.cfg: {error}"),
                "Set TMPDIR to a writable directory.",
            ))
        })?;
        Self::start(file, Some(2), Some(home))
    }

    /// Starts the server that a `zoo.cfg` describes, with one core for each CPU and at most 8.
    ///
    /// A member of an ensemble needs `myid` in its data directory. The call returns when its ports are open; it serves clients once
    /// there is a quorum.
    ///
    /// # Errors
    /// If the configuration is invalid, a port is taken, or the data directory is damaged or in use. A failure of the AdminServer is
    /// only logged.
    pub fn from_file(zoo_cfg: impl AsRef<Path>) -> Result<Self, Error> {
        Self::start(zoo_cfg.as_ref().to_owned(), None, None)
    }

    /// The address for clients, as of the last start: that of `clientPort`, or else that of `secureClientPort`.
    ///
    /// For a server that listens on all interfaces it is the loopback address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The server's `dataDir`.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Finishes the requests in flight, closes connections and ports, and unlocks the data directory. The data and the sessions are
    /// kept for [`restart`](Self::restart). Does nothing if the server is stopped.
    ///
    /// # Errors
    /// If a thread panicked, or the server had failed to restart after `/commands/restore`.
    pub fn stop(&mut self) -> Result<(), Error> {
        let Some(Supervisor { stopper, thread }) = self.supervisor.take() else { return Ok(()) };
        // The send fails if the thread has already returned an error.
        let _ = stopper.send(StopCause::Host);
        thread.join().map_err(|_| StartError::thread("it panicked")).flatten().map_err(Error)
    }

    /// Stops the server if it runs, reads its configuration again, and starts it on the same data and port.
    ///
    /// # Errors
    /// As [`stop`](Self::stop) and [`from_file`](Self::from_file). The server is stopped then, and the call can be repeated.
    pub fn restart(&mut self) -> Result<(), Error> {
        self.stop()?;
        let options = self.configure().map_err(Error)?;
        self.supervisor = Some(Supervisor::start(options).map_err(Error)?);
        Ok(())
    }

    fn start(file: PathBuf, cores: Option<u16>, temporary: Option<TempDir>) -> Result<Self, Error> {
        super::set_version();
        memory::leave_to_host();
        let mut server = Self {
            // Overprovisioned cores are not pinned and do not busy-poll.
            arguments: Arguments { config: Some(file), cores, overprovisioned: true, ..Arguments::default() },
            address: (Ipv4Addr::LOCALHOST, 0).into(),
            data_dir: PathBuf::new(),
            supervisor: None,
            reservation: None,
            temporary,
        };
        server.restart()?;
        Ok(server)
    }

    /// Reads the configuration, adapts it to a shared process, and notes the address and the data directory.
    fn configure(&mut self) -> Result<ServeOptions, StartError> {
        let mut options = ServeOptions::resolve(&self.arguments, &JavaFlags::default())?;
        for typo in &options.cfg.typos {
            if let (Typo::Key(warning), Some(_)) = (typo, &self.temporary) {
                return Err(StartError::configuration(warning, "Correct the key."));
            }
        }
        for warning in &options.cfg.warnings {
            log::warn!("zoo.cfg: {warning}");
        }
        kerberos::check(&options.cfg);
        if !matches!(options.cfg.memory_limit, MemoryLimit::Configured(_)) {
            options.cfg.memory_limit = MemoryLimit::Unlimited;
        }
        if let Some(settings) = &mut options.ensemble {
            // Retry binding without a limit, because the last failed attempt would end the host process.
            settings.keys.bind_tries = 0;
        }
        let is_secure = options.client_address.is_none();
        let address = options.client_address.as_mut().or(options.secure_address.as_mut());
        let address = address.expect("resolve refuses a configuration without a client port");
        if address.port() == 0 {
            let reservation = self.reservation.take().map_or_else(|| reserve_port(*address), Ok);
            let (socket, port) =
                reservation.map_err(|error| StartError::listen(*address, is_secure, error))?;
            address.set_port(port);
            self.reservation = Some((socket, port));
        }
        self.address = reachable(*address);
        self.data_dir.clone_from(&options.cfg.data_dir);
        Ok(options)
    }
}

impl Drop for EmbeddedServer {
    fn drop(&mut self) {
        if let Err(error) = self.stop() {
            log::error!("the server on {} did not stop cleanly: {error}", self.address);
        }
    }
}

/// The thread that owns a [`RunningServer`].
#[derive(Debug)]
struct Supervisor {
    stopper: Sender<StopCause>,
    thread: JoinHandle<Result<(), StartError>>,
}

impl Supervisor {
    /// Returns when the server's ports are open.
    fn start(options: ServeOptions) -> Result<Self, StartError> {
        let (stopper, stops) = mpsc::channel();
        let restarter = stopper.clone();
        let mut server = launch(&options, false, &restarter)?;
        let supervise = move || {
            while server.stop(stops.recv().unwrap_or(StopCause::Host))? == Ended::Restarts {
                server = launch(&options, true, &restarter)
                    .inspect_err(|error| log::error!("cannot restart with the restored state: {error}"))?;
            }
            Ok(())
        };
        let thread = thread::Builder::new().name("supervisor".to_owned()).spawn(supervise);
        Ok(Self { stopper, thread: thread.map_err(StartError::thread)? })
    }
}

fn launch(
    options: &ServeOptions,
    is_restored: bool,
    stopper: &Sender<StopCause>,
) -> Result<RunningServer, StartError> {
    let started = Instant::now();
    checks::storage(options)?;
    let mut server = RunningServer::start(options, started, is_restored, stopper.clone(), None)?;
    if let Some(settings) = &options.ensemble
        && !server.await_listening(BIND_TIMEOUT)
    {
        return Err(StartError::quorum_port(
            format!("cannot bind the quorum and election ports of server.{}", settings.me),
            "Check that both are free, and that the line names an address of this machine.",
        ));
    }
    Ok(server)
}

/// Binds a free port without listening. With `SO_REUSEADDR` a listener can still bind that port by its number.
fn reserve_port(address: SocketAddr) -> io::Result<(Socket, u16)> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    let bound = socket.local_addr()?.as_socket().ok_or(io::ErrorKind::AddrNotAvailable)?;
    Ok((socket, bound.port()))
}

/// Creates a temporary directory with a `zoo.cfg`, and returns both.
fn write_temporary(keys: &[(&str, &str)]) -> io::Result<(TempDir, PathBuf)> {
    let mode = fs::Permissions::from_mode(zkfast_storage::private::DIRECTORY_MODE);
    let home = tempfile::Builder::new().prefix("zkfast-").permissions(mode).tempdir()?;
    let (file, data_dir) = (home.path().join("zoo.cfg"), home.path().join("data"));
    let mut all = BTreeMap::from(TEMPORARY_KEYS);
    all.insert("dataDir", data_dir.to_str().ok_or(io::ErrorKind::InvalidFilename)?);
    all.extend(keys.iter().copied());
    let lines: Vec<_> =
        all.iter().map(|(key, value)| format!("{}={}\n", escape(key), escape(value))).collect();
    fs::write(&file, lines.concat())?;
    Ok((home, file))
}

/// Escapes a key or a value for a Java properties file.
fn escape(text: &str) -> String {
    let escape_unit = |unit: u16| match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii_graphic() && !b"\\=:#!".contains(&byte) => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    text.encode_utf16().map(escape_unit).collect()
}
