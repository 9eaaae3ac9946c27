//! HTTP/1.1 for the [`Service`]: what is asked by a path, and how long a client may take.

use super::{
    Offer, Service, console,
    content::{Answer, json, text},
    page,
};
use hyper::{
    Method, Request, StatusCode,
    body::Incoming,
    header::{ALLOW, HOST, HeaderValue},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::{convert::Infallible, net::IpAddr, sync::Arc, time::Duration};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore},
};

/// Connections at once. Whoever comes then is closed.
pub const CONNECTIONS_MAX: u32 = 256;
/// Bytes of a request's head.
const HEAD_BYTES_MAX: usize = 16 * 1024;
/// How long accepting rests after an error such as "too many open files".
const REST: Duration = Duration::from_millis(100);

/// Takes connections for ever; each has a place in `room`.
pub async fn listen(
    listener: TcpListener,
    offer: Offer,
    service: Arc<Service>,
    idle: Duration,
    room: Arc<Semaphore>,
) {
    loop {
        let Ok((stream, peer)) = listener.accept().await else {
            tokio::time::sleep(REST).await;
            continue;
        };
        if let Ok(permit) = Arc::clone(&room).try_acquire_owned() {
            tokio::spawn(serve(stream, peer.ip(), offer, Arc::clone(&service), idle, permit));
        }
    }
}

/// Answers the requests of one connection, until its client is silent, or does not take its answer, for too long.
async fn serve(
    stream: TcpStream,
    peer: IpAddr,
    offer: Offer,
    service: Arc<Service>,
    idle: Duration,
    _permit: OwnedSemaphorePermit,
) {
    // Without it a client that takes nothing would hold its connection, and its answer, for a quarter of an hour.
    if let Err(error) = socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(idle)) {
        log::debug!("a connection over HTTP has no time limit: {error}");
    }
    let answer = service_fn(|request: Request<Incoming>| {
        let service = Arc::clone(&service);
        async move { Ok::<_, Infallible>(answer(request, peer, offer, &service).await) }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(idle)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), answer);
    if let Err(error) = connection.await {
        log::debug!("a connection over HTTP ended: {error}");
    }
}

async fn answer(request: Request<Incoming>, peer: IpAddr, offer: Offer, service: &Service) -> Answer {
    let command = match offer {
        Offer::Everything => command_of(request.uri().path(), &service.commands),
        Offer::Metrics => None,
    };
    let is_restore = command.is_some_and(|name| ["restore", "rest"].contains(&name));
    let is_read = [Method::GET, Method::HEAD].contains(request.method());
    if is_restore && (request.method() == Method::POST || is_read) {
        return service.restore(request, peer).await;
    }
    if !is_read {
        let mut answer =
            text(StatusCode::METHOD_NOT_ALLOWED, "text/plain", "only GET is answered\n".to_owned());
        answer.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return answer;
    }
    let path = request.uri().path();
    if path == "/metrics" {
        return match service.metrics().await {
            Ok(page) => text(StatusCode::OK, crate::status::prometheus::CONTENT_TYPE, page),
            Err(error) => text(StatusCode::SERVICE_UNAVAILABLE, "text/plain", error + "\n"),
        };
    }
    if offer == Offer::Metrics {
        return text(StatusCode::NOT_FOUND, "text/plain", "the numbers are at /metrics\n".to_owned());
    }
    let host = request.headers().get(HOST).and_then(|host| host.to_str().ok());
    if peer.is_loopback() && path.starts_with("/console/") && console::is_rebound(host) {
        let words = "the console answers to the address of this machine, or to localhost\n".to_owned();
        return text(StatusCode::FORBIDDEN, "text/plain", words);
    }
    let query = Query::of(&request);
    match path {
        "/livez" => return text(StatusCode::OK, "text/plain", "ok\n".to_owned()),
        "/readyz" if service.sources.board.is_serving() => {
            return text(StatusCode::OK, "text/plain", "ok\n".to_owned());
        }
        "/readyz" => {
            let reason = super::commands::NOT_SERVING.to_owned() + "\n";
            return text(StatusCode::SERVICE_UNAVAILABLE, "text/plain", reason);
        }
        "/console/tree" => return service.tree(request.headers(), peer, &query).await,
        "/console/busiest" => return service.busiest(),
        "/console/status" => return service.status().await,
        _ => {}
    }
    if let (None, Some(file)) = (command, console::file(path, &service.commands)) {
        return file;
    }
    match command {
        Some("") => text(StatusCode::OK, "text/html;charset=utf-8", page::links(&service.commands)),
        Some("snapshot" | "snap") => {
            let streaming = query.get("streaming").is_none_or(|text| text.eq_ignore_ascii_case("true"));
            service.snapshot(request.headers(), peer, streaming).await
        }
        Some(name) => json(StatusCode::OK, &service.command(name, &query).await),
        None => {
            let words = format!(
                "there is nothing here; the console is at /, the commands are at {}\n",
                service.commands
            );
            text(StatusCode::NOT_FOUND, "text/plain", words)
        }
    }
}

/// What stands behind `/commands/`; empty for `/commands` itself.
fn command_of<'a>(path: &'a str, commands: &str) -> Option<&'a str> {
    let below = path.strip_prefix(commands).filter(|rest| rest.is_empty() || rest.starts_with('/'))?;
    Some(below.trim_start_matches('/')).filter(|name| !name.contains('/'))
}

/// What stands behind the question mark.
pub struct Query(Vec<(String, String)>);

impl Query {
    fn of(request: &Request<Incoming>) -> Self {
        Self::parse(request.uri().query().unwrap_or_default())
    }

    fn parse(text: &str) -> Self {
        let pairs = text.split('&').filter_map(|pair| pair.split_once('='));
        Self(pairs.map(|(name, value)| (decoded(name), decoded(value))).collect())
    }

    /// The first value of this name.
    pub fn get(&self, wanted: &str) -> Option<&str> {
        self.0.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.as_str())
    }
}

/// A part of a query as forms send it: `%2F` for a slash, `+` for a blank.
fn decoded(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((first, behind)) = rest.split_first() {
        let digits =
            behind.get(..2).filter(|_| *first == b'%').and_then(|digits| std::str::from_utf8(digits).ok());
        match digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => {
                bytes.push(byte);
                rest = &behind[2..];
            }
            None => {
                bytes.push(if *first == b'+' { b' ' } else { *first });
                rest = behind;
            }
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_read_as_forms_send_them() {
        let query = Query::parse("path=%2Fa%2F%C3%A4+b&x=%zz%&path=second&alone");
        assert_eq!(
            (query.get("path"), query.get("x"), query.get("alone")),
            (Some("/a/ä b"), Some("%zz%"), None)
        );
    }

    #[test]
    fn commands_stand_below_their_path() {
        let check = |path, commands, expected| assert_eq!(command_of(path, commands), expected, "{path}");
        check("/commands", "/commands", Some(""));
        check("/commands/", "/commands", Some(""));
        check("/commands/ruok", "/commands", Some("ruok"));
        check("/commands/a/b", "/commands", None);
        check("/commandsruok", "/commands", None);
        check("/ruok", "", Some("ruok"));
        check("/", "", Some(""));
    }
}
