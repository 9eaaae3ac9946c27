//! A blocking HTTP client for AdminServers, with or without TLS. `zkfast backup` downloads snapshots and logs
//! with it, and `handover` and `sessions` send commands.

use super::{
    admin_url::AdminUrl,
    dial::{self, HttpLink, READ_TIMEOUT, explain},
};
use crate::{
    connection::ConnectionOptions, error::ToolError, files::point, installation::search::locate_config,
};
use bytes::{Buf, Bytes};
use http_body_util::{BodyExt, Limited};
use hyper::{
    Method, Request, Response, StatusCode,
    body::Incoming,
    header::{AUTHORIZATION, TE},
};
use std::io::{self, Read};
use tokio::{runtime::Runtime, time::timeout};
use tokio_rustls::TlsConnector;
use zkfast_host::{
    admin::{local_login::LocalLogin, routes},
    installation::lines::Lines,
    launch::arguments::Arguments,
    text::escaped,
};
use zkfast_wire::Zxid;

/// Why a request to a server failed. Each message names the server.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RemoteError {
    /// The server is unreachable, or the connection broke.
    #[error("{0}")]
    Failed(String),
    /// The server is not ready yet; a retry may succeed.
    #[error("{0}")]
    NotReady(String),
    /// The server refuses the request, and will until its configuration changes.
    #[error("{0}")]
    Refused(String),
    /// The server has purged the logs that follow the backup's last zxid.
    #[error("{0}")]
    Purged(String),
    /// The server has a different transaction at the backup's last zxid.
    #[error("{0}")]
    OtherHistory(String),
}

/// Why a command failed: the status, if there is one, and a message that names the server.
pub(crate) type CommandFailure = (Option<StatusCode>, String);

/// The longest reply that is read, and the longest listing.
const REPLY_BYTES_MAX: usize = 4096;
const LISTING_BYTES_MAX: usize = 64 << 20;

/// The first words of a server's refusal of a caller who is no administrator.
const REFUSALS: [&str; 2] = ["Not authorized", "Not authenticated"];

/// The advice after such a refusal. `set -C` keeps the shell from overwriting an existing file.
const NEEDS_ADMINISTRATOR: &str = r#"If you have given a login, it is wrong, or no administrator's.
On the server's own host, run this command as the server's user or as root, who can read that file.
From another host, log in as a super user with --digest-file. These lines create one:
  (umask 077; set -C; printf super:%s "$(openssl rand -hex 16)" > super.login)
  echo "DigestAuthenticationProvider.superDigest=super:$(openssl dgst -sha1 -binary super.login | base64)"
Add the printed line to zoo.cfg on each server, restart them in turn, and use --digest-file super.login"#;

/// Joins the failures of several servers. If one has refused the caller, adds what to do.
pub(crate) fn with_advice(failures: &[String], separator: &str) -> String {
    let text = failures.join(separator);
    let is_refused = REFUSALS.iter().any(|words| text.contains(words));
    if is_refused { format!("{text}.\n{NEEDS_ADMINISTRATOR}") } else { text }
}

/// A connection, and the values of the header `Authorization` on it.
struct AuthorizedLink {
    link: HttpLink,
    authorizations: Vec<String>,
}

/// A list of AdminServers, and a connection to the current one.
pub(crate) struct Remote {
    runtime: Runtime,
    urls: Vec<AdminUrl>,
    current: usize,
    connection: Option<AuthorizedLink>,
    authorization: String,
    tls: Option<TlsConnector>,
    /// Whether no option or variable names a server.
    uses_default_address: bool,
}

/// A response whose body is still to be read.
pub(crate) struct Download<'a> {
    runtime: &'a Runtime,
    body: Incoming,
    chunk: Bytes,
    /// The server's last committed transaction.
    pub(crate) zxid: Zxid,
    /// The server's clock.
    pub(crate) time_ms: i64,
    /// The offset of the body's last record in the server's log file.
    pub(crate) offset: Option<u64>,
}

impl Remote {
    pub(crate) fn new(options: &ConnectionOptions) -> Result<Self, ToolError> {
        let urls: Result<Vec<AdminUrl>, _> =
            options.admin_addresses().split_terminator(',').map(str::parse).collect();
        let urls = urls.map_err(|reason| ToolError::Usage(reason.to_owned()))?;
        if urls.is_empty() {
            return Err(ToolError::Usage("the list of servers is empty".to_owned()));
        }
        let tls = options.admin_tls()?;
        // Beside --admin-server, --ca may be meant for the client ports.
        let needs_https =
            options.ca.is_some() && !options.server.is_empty() && options.admin_server.is_empty();
        for url in &urls {
            let fix = match url.is_secure {
                Some(true) if tls.is_none() => "needs --ca, the authority that has signed its certificate",
                Some(false) if needs_https => "is not https, which --ca is for",
                _ => continue,
            };
            return Err(ToolError::Usage(format!("{url} {fix}")));
        }
        let authorization = match options.admin_digest()? {
            Some(digest) => format!("digest {digest}"),
            None if tls.as_ref().is_some_and(|tls| tls.client_auth_cert_resolver.has_certs()) => {
                "x509".to_owned()
            }
            None => "ip".to_owned(),
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        Ok(Self {
            runtime: runtime.map_err(|error| ToolError::Failed(format!("cannot open sockets: {error}")))?,
            urls,
            current: 0,
            connection: None,
            authorization,
            tls: tls.map(TlsConnector::from),
            uses_default_address: options.named_admin_servers().is_none(),
        })
    }

    /// One `Remote` for each named server, with that server as its current one.
    pub(crate) fn one_per_server(options: &ConnectionOptions) -> Result<Vec<Self>, ToolError> {
        (0..Self::new(options)?.server_count())
            .map(|current| Ok(Self { current, ..Self::new(options)? }))
            .collect()
    }

    pub(crate) fn server_count(&self) -> usize {
        self.urls.len()
    }

    pub(crate) fn url(&self) -> &AdminUrl {
        &self.urls[self.current]
    }

    pub(crate) fn next_server(&mut self) {
        (self.current, self.connection) = ((self.current + 1) % self.urls.len(), None);
    }

    /// Requests a snapshot of a committed state. The server counts it as a backup only after a later request
    /// confirms that it was stored.
    pub(crate) fn snapshot(&mut self) -> Result<Download<'_>, RemoteError> {
        self.get(&format!("{}?confirms=true", routes::SNAPSHOT_PATH))
    }

    /// Requests the committed log records after `last`, whose record `checksum` and `offset` describe.
    pub(crate) fn log(
        &mut self,
        last: Zxid,
        checksum: Option<u32>,
        offset: Option<u64>,
    ) -> Result<Download<'_>, RemoteError> {
        let known = [("checksum", checksum.map(u64::from)), ("offset", offset)];
        let known: String =
            known.iter().filter_map(|(name, value)| Some(format!("&{name}={}", (*value)?))).collect();
        self.get(&format!("{}?after={}{known}", routes::LOG_PATH, last.0))
    }

    fn get(&mut self, target: &str) -> Result<Download<'_>, RemoteError> {
        let url = self.url().clone();
        let idle = self.connection.take();
        let (connection, response) = self
            .runtime
            .block_on(self.exchange(idle, Method::GET, target))
            .map_err(|error| RemoteError::Failed(format!("{url}: {error}")))?;
        self.connection = Some(connection);
        let (head, body) = response.into_parts();
        let header = |name| head.headers.get(name).and_then(|value| value.to_str().ok());
        let zxid = header(routes::ZXID_HEADER).and_then(|text| point::zxid(text).ok());
        let time_ms = header(routes::TIME_HEADER).and_then(|text| text.parse().ok());
        if let (StatusCode::OK, Some(zxid), Some(time_ms)) = (head.status, zxid, time_ms) {
            let offset = header(routes::OFFSET_HEADER).and_then(|text| text.parse().ok());
            return Ok(Download { runtime: &self.runtime, body, chunk: Bytes::new(), zxid, time_ms, offset });
        }
        let fields = self.read_json(body, REPLY_BYTES_MAX);
        let message =
            fields["error"].as_str().map_or(head.status.to_string(), |error| escaped(error).into_owned());
        let message = format!("{url}: {}", message.trim_end_matches('.'));
        Err(match head.status {
            StatusCode::GONE => RemoteError::Purged(message),
            StatusCode::CONFLICT => RemoteError::OtherHistory(message),
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS => RemoteError::NotReady(message),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::NOT_IMPLEMENTED => {
                RemoteError::Refused(message)
            }
            StatusCode::OK | StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND => {
                RemoteError::Refused(format!(
                    "{url} sends no backups. For an older zkfast, name its admin.serverPort with --admin-server. Apache's files can \
                     be read with --from"
                ))
            }
            _ => RemoteError::Failed(message),
        })
    }

    /// Posts a command without a body to the current server, over a new connection so that it is sent once. Returns the fields
    /// of its answer.
    pub(crate) fn post(&self, target: &str) -> Result<serde_json::Value, CommandFailure> {
        self.command(Method::POST, target, REPLY_BYTES_MAX)
    }

    /// Gets a listing from the current server.
    pub(crate) fn query(&self, target: &str) -> Result<serde_json::Value, CommandFailure> {
        self.command(Method::GET, target, LISTING_BYTES_MAX)
    }

    fn command(
        &self,
        method: Method,
        target: &str,
        bytes_max: usize,
    ) -> Result<serde_json::Value, CommandFailure> {
        let url = self.url();
        let exchanged = self.runtime.block_on(self.exchange(None, method, target));
        let (_connection, response) = exchanged.map_err(|error| (None, format!("{url}: {error}")))?;
        let (status, fields) = (response.status(), self.read_json(response.into_body(), bytes_max));
        match fields["error"].as_str() {
            Some(error) => Err((Some(status), format!("{url}: {}", escaped(error)))),
            None if status == StatusCode::OK => Ok(fields),
            None => Err((Some(status), format!("{url}: {status}"))),
        }
    }

    /// Parses a JSON response; null if the body is not JSON.
    fn read_json(&self, body: Incoming, bytes_max: usize) -> serde_json::Value {
        let body = self
            .runtime
            .block_on(async { timeout(READ_TIMEOUT, Limited::new(body, bytes_max).collect()).await });
        let body = body.ok().and_then(Result::ok).map(|body| body.to_bytes()).unwrap_or_default();
        serde_json::from_slice(&body).unwrap_or_default()
    }

    /// Sends one request, over the `idle` connection if that still works.
    async fn exchange(
        &self,
        idle: Option<AuthorizedLink>,
        method: Method,
        target: &str,
    ) -> io::Result<(AuthorizedLink, Response<Incoming>)> {
        let send = async |mut connection: AuthorizedLink| {
            let mut request = Request::builder().method(&method).uri(target);
            for authorization in &connection.authorizations {
                request = request.header(AUTHORIZATION, authorization);
            }
            let response = connection.link.send(request.header(TE, "trailers")).await?;
            io::Result::Ok((connection, response))
        };
        if let Some(idle) = idle {
            match send(idle).await {
                // The server may have closed the idle connection.
                Err(error) if error.kind() != io::ErrorKind::TimedOut => {}
                outcome => return outcome,
            }
        }
        let send_as = async |authorization| send(self.log_in(authorization).await?).await;
        let (connection, response) = send_as(&*self.authorization).await?;
        // Without admin.needClientAuth the server has not requested the certificate.
        if response.status() == StatusCode::UNAUTHORIZED && self.authorization == "x509" {
            return send_as("ip").await;
        }
        Ok((connection, response))
    }

    /// Connects to the current server. Its local login, if readable, is added to `authorization`.
    async fn log_in(&self, authorization: &str) -> io::Result<AuthorizedLink> {
        let tls = self.tls.as_ref();
        let (authorization, (link, local)) = match dial::connect(self.url(), tls).await {
            // The user has not named this server, so it must not receive the user's password.
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused && self.uses_default_address => {
                ("ip", connect_to_installed_server(tls).await?)
            }
            connected => (authorization, connected?),
        };
        let authorizations = [authorization.to_owned()].into_iter();
        let authorizations = authorizations.chain(local.as_ref().map(LocalLogin::authorization)).collect();
        Ok(AuthorizedLink { link, authorizations })
    }
}

/// Connects to the server of the `zoo.cfg` that `zkfast status` would use. It may have another client address
/// than the default, or only a TLS port.
async fn connect_to_installed_server(
    tls: Option<&TlsConnector>,
) -> io::Result<(HttpLink, Option<LocalLogin>)> {
    let absent = || {
        io::Error::other("no server listens on port 2181. Start it, or name its client address with --server")
    };
    let installed = || {
        let config = locate_config(&Arguments::default()).ok()?;
        LocalLogin::read(Lines::read(&config).ok()?.get("dataDir")?.as_ref())
    };
    let installed = installed().ok_or_else(absent)?;
    let url = installed.url().parse().map_err(io::Error::other)?;
    match dial::connect(&url, tls).await {
        Ok((link, Some(found))) if found.password == installed.password => Ok((link, Some(found))),
        Err(error) if error.kind() != io::ErrorKind::ConnectionRefused => {
            Err(io::Error::other(format!("its AdminServer at {url}: {error}")))
        }
        // The server has stopped, and another may have taken its port.
        _ => Err(absent()),
    }
}

impl Read for Download<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            match self.runtime.block_on(async { timeout(READ_TIMEOUT, self.body.frame()).await })? {
                Some(frame) => {
                    let frame = frame.map_err(explain)?;
                    if let Some(reason) =
                        frame.trailers_ref().and_then(|trailers| trailers.get(routes::ERROR_TRAILER))
                    {
                        return Err(io::Error::other(
                            escaped(&String::from_utf8_lossy(reason.as_bytes())).into_owned(),
                        ));
                    }
                    self.chunk = frame.into_data().unwrap_or_default();
                }
                None => break,
            }
        }
        let bytes = out.len().min(self.chunk.len());
        self.chunk.copy_to_slice(&mut out[..bytes]);
        Ok(bytes)
    }
}
