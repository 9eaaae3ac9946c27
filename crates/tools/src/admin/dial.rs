//! Connects to an AdminServer, given its own address or the client address of its server.
//!
//! The *probe* is an HTTP request to which a zkfast client port replies with the address of its AdminServer.
//! The *local login* is a password in the data directory, for tools on the server's own host.

use super::admin_url::AdminUrl;
use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::{
    Request, Response,
    body::Incoming,
    client::conn::http1::{self, SendRequest},
    header::HOST,
    http::request,
};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use std::{io, net::SocketAddr, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::TlsConnector;
use zkfast_client::AddressPreference;
use zkfast_config::{
    admin::Https,
    admin_location::{self, AdminLocation},
};
use zkfast_host::admin::local_login::{self, LocalLogin};

/// How long a server may take to accept a connection, and again for the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The longest wait for the next bytes of a response. A server may have to read a whole log first.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(15);

/// An AdminServer answers the probe with 3 bytes.
const PROBE_BYTES_MAX: usize = 64;

const DEFAULT_CLIENT_PORT: u16 = 2181;

// Hints that are appended to error messages.
const UNREACHABLE: &str = "check that the server runs, and the port. Other hosts reach an AdminServer only if admin.serverAddress is set";
const NO_HANDSHAKE: &str =
    "check --ca, and that this port speaks TLS. --admin-server takes the URL of an AdminServer";
const CLOSED_TLS: &str = "the server may require a certificate that it trusts: see --ca and --cert";
const CLOSED_PLAIN: &str = "if the port speaks TLS, as with admin.forceHttps, use --ca and no http://";
const NO_HTTP: &str = "If this is an Apache ZooKeeper server, it sends no backups, lists no sessions and cannot hand over; backup --from reads its files";

fn with_hint(error: &io::Error, hint: &str) -> io::Error {
    io::Error::new(error.kind(), format!("{} ({hint})", zkfast_tls::io_reason(error)))
}

pub(super) struct HttpLink {
    sender: SendRequest<Empty<Bytes>>,
    /// The value of the header `Host`.
    authority: String,
    is_secure: bool,
    local: SocketAddr,
    peer: SocketAddr,
}

/// Tries IPv4 first, as the shell does: the AdminServer applies ACLs of the scheme `ip` too.
async fn connect_by_name(name: &str, port: u16) -> io::Result<TcpStream> {
    let name = name.to_owned();
    let addresses = tokio::task::spawn_blocking(move || AddressPreference::default().resolve(&name, port));
    TcpStream::connect(&addresses.await??[..]).await
}

impl HttpLink {
    /// Connects to `address` if it is given, else to `host`. The certificate must name `host` in both cases.
    async fn open(
        host: &str,
        port: u16,
        address: Option<SocketAddr>,
        tls: Option<&TlsConnector>,
    ) -> io::Result<Self> {
        let name = host.trim_matches(['[', ']']);
        let connected = async {
            match address {
                Some(address) => timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await?,
                None => timeout(CONNECT_TIMEOUT, connect_by_name(name, port)).await?,
            }
        };
        let stream = connected.await.map_err(|error| with_hint(&error, UNREACHABLE))?;
        stream.set_nodelay(true)?;
        let (local, peer) = (stream.local_addr()?, stream.peer_addr()?);
        let sender = match tls {
            Some(tls) => {
                let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
                let stream = timeout(CONNECT_TIMEOUT, tls.connect(name, stream)).await?;
                http_handshake(stream.map_err(|error| with_hint(&error, NO_HANDSHAKE))?).await?
            }
            None => http_handshake(stream).await?,
        };
        Ok(Self { sender, authority: format!("{host}:{port}"), is_secure: tls.is_some(), local, peer })
    }

    /// Sends a request without a body.
    pub(super) async fn send(&mut self, request: request::Builder) -> io::Result<Response<Incoming>> {
        let request = request.header(HOST, &self.authority).body(Empty::new()).map_err(io::Error::other)?;
        let hint = if self.is_secure { CLOSED_TLS } else { CLOSED_PLAIN };
        let answered = timeout(READ_TIMEOUT, async {
            self.sender.ready().await?;
            self.sender.send_request(request).await
        });
        answered.await?.map_err(|error| with_hint(&explain(error), hint))
    }
}

/// Connects to the AdminServer at `url`, or to the one that the client port at `url` reports. Also returns
/// its local login, if this user can read it. Sends no credentials.
///
/// Without `tls`, the certificate of an AdminServer on this host is not verified. Instead, its login file
/// must name the address that was connected to.
pub(super) async fn connect(
    url: &AdminUrl,
    tls: Option<&TlsConnector>,
) -> io::Result<(HttpLink, Option<LocalLogin>)> {
    let mut link = open_admin_server(url, tls).await?;
    let mut login = None;
    if local_login::is_same_host(link.local.ip(), link.peer.ip()) {
        let (head, body) = link.send(Request::get(admin_location::TARGET)).await?.into_parts();
        // The connection takes no further request before this reply is read.
        let _ = timeout(READ_TIMEOUT, Limited::new(body, PROBE_BYTES_MAX).collect()).await;
        if let Some(header) = head.headers.get(local_login::DIRECTORY_HEADER) {
            let directory = local_login::decode_directory(header.as_bytes());
            login = directory.and_then(|directory| LocalLogin::read(&directory));
            login = login.filter(|login| login.is_for(link.local.ip(), link.peer));
        } else {
            // The port may belong to another program, which may have closed the connection.
            link = open_admin_server(url, tls).await?;
        }
    }
    if link.is_secure && tls.is_none() && login.is_none() {
        return Err(io::Error::other(needs_https(&url.host, link.peer.port())));
    }
    Ok((link, login))
}

async fn open_admin_server(url: &AdminUrl, tls: Option<&TlsConnector>) -> io::Result<HttpLink> {
    let (host, port) = (&*url.host, url.port.unwrap_or(DEFAULT_CLIENT_PORT));
    let tls_or_unverified = || tls.cloned().unwrap_or_else(|| zkfast_tls::unverified_client_config().into());
    if let Some(is_secure) = url.is_secure {
        return HttpLink::open(host, port, None, is_secure.then(tls_or_unverified).as_ref()).await;
    }
    let probe = async |tls| {
        let mut link = HttpLink::open(host, port, None, tls).await?;
        let response = link.send(Request::get(admin_location::TARGET)).await;
        let response =
            response.map_err(|error| io::Error::new(error.kind(), format!("{error}. {NO_HTTP}")))?;
        io::Result::Ok((link, response))
    };
    let (link, response) = match url.port {
        Some(_) => probe(tls).await?,
        // The default client port is usually plain, also where the AdminServer speaks TLS.
        None => match probe(None).await {
            Err(_) if tls.is_some() => probe(tls).await?,
            probed => probed?,
        },
    };
    let Some(value) = response.headers().get(admin_location::HEADER) else {
        if url.port.is_none() {
            return Err(io::Error::other(format!("port {port} is no client port of zkfast. Use --server")));
        }
        return HttpLink::open(host, port, Some(link.peer), tls).await;
    };
    let location = value.to_str().ok().and_then(admin_location::parse).ok_or_else(|| {
        io::Error::other("it runs no AdminServer: admin.enableServer is false, or its log has the reason")
    })?;
    let address = choose_address(&location, &link, host, tls.is_some()).map_err(io::Error::other)?;
    let tls = match location.https {
        Https::Off => None,
        Https::Offered => tls.cloned(),
        Https::Forced => Some(tls_or_unverified()),
    };
    let opened = HttpLink::open(host, address.port(), Some(address), tls.as_ref());
    opened.await.map_err(|error| io::Error::other(format!("its AdminServer at {address}: {error}")))
}

/// Where to reach the AdminServer that the client port behind `link` has reported, or why it cannot be used from here.
fn choose_address(
    location: &AdminLocation,
    link: &HttpLink,
    host: &str,
    has_tls: bool,
) -> Result<SocketAddr, String> {
    let (bound, port) = (location.address, location.address.port());
    let is_local = local_login::is_same_host(link.local.ip(), link.peer.ip());
    // The reported port could belong to another server on this machine.
    if is_local && location.caller_port != link.local.port() {
        return Err(format!(
            "this is a forwarded port. Forward its AdminServer at {bound} too, and name that with --admin-server"
        ));
    }
    if bound.ip().to_canonical().is_loopback() && !is_local {
        return Err(format!(
            "its AdminServer listens on {bound} only. Set admin.serverAddress, or run this on that host"
        ));
    }
    match (location.https, has_tls) {
        (Https::Forced, false) if !is_local => Err(needs_https(host, port)),
        (Https::Off, true) if !is_local => Err(format!(
            "its AdminServer does not speak TLS. Set admin.forceHttps=true, or allow plain text with --admin-server http://{host}:{port}"
        )),
        _ if bound.ip().is_unspecified() => Ok(SocketAddr::new(link.peer.ip(), port)),
        _ => Ok(bound),
    }
}

fn needs_https(host: &str, port: u16) -> String {
    format!(
        "its AdminServer requires HTTPS (admin.forceHttps). Use --ca, with the secureClientPort or with \
         --admin-server https://{host}:{port}"
    )
}

async fn http_handshake(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> io::Result<SendRequest<Empty<Bytes>>> {
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(explain)?;
    // The task's result is dropped, because connection errors also fail the request.
    drop(tokio::spawn(connection));
    Ok(sender)
}

/// Appends the error's cause, which hyper's own message omits.
pub(super) fn explain(error: hyper::Error) -> io::Error {
    io::Error::other(
        std::error::Error::source(&error)
            .map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}")),
    )
}
