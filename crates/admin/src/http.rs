//! HTTP/1.1, with or without TLS, for the [`Service`]: client timeouts, and the call of each handler.

use super::{
    Offer, Service, backup, close_session,
    commands::Command,
    console,
    content::{Answer, json, text},
    edit, export, feed,
    guard::{HttpCall, HttpCaller},
    handover, listings, origin, page,
    query::Query,
    reply::refusal,
    route::{CallerCheck, PostCommand, Route},
    seats::{Merit, Seats},
    sessions, shed, tree,
};
use crate::metrics::four_letter::Act;
use hyper::{
    Method, Request, StatusCode,
    body::Incoming,
    header::{ALLOW, HeaderValue},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::{
    convert::Infallible,
    io,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tokio_rustls::TlsAcceptor;
use zkfast_config::admin::Https;
use zkfast_host::admin::local_login;
use zkfast_tls::identity::x509::Certificate;

/// Bytes of a request's head.
const HEAD_BYTES_MAX: usize = 16 * 1024;
/// The first byte of TLS, with which no request of HTTP begins (RFC 8446, 5.1).
const HANDSHAKE: u8 = 22;
/// Bytes that hold a usual ClientHello, also with post-quantum key shares.
const HELLO_BYTES: usize = 4096;
/// How long accepting rests after an error such as "too many open files".
const REST: Duration = Duration::from_millis(100);

/// Takes connections for ever; each has a place in `room`.
pub async fn listen(listener: TcpListener, offer: Offer, service: Arc<Service>, room: Arc<Seats>) {
    loop {
        let Ok((stream, peer)) = listener.accept().await else {
            tokio::time::sleep(REST).await;
            continue;
        };
        let merit = Merit::default();
        room.take(merit.clone(), serve(stream, peer, offer, Arc::clone(&service), merit)).await;
    }
}

/// Answers the requests of one connection, until its client is silent, or does not take its answer, for too long.
async fn serve(stream: TcpStream, peer: SocketAddr, offer: Offer, service: Arc<Service>, merit: Merit) {
    let idle = service.idle_timeout();
    // Without it a client that takes nothing would hold its connection, and its answer, for a quarter of an hour.
    if let Err(error) = socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(idle)) {
        log::debug!("a connection over HTTP has no time limit: {error}");
    }
    // An answer may be several records of TLS; the last must not wait for the acknowledgement of the others.
    let _ = stream.set_nodelay(true);
    let Ok((local, port)) = stream.local_addr().map(|address| (address.ip(), address.port())) else { return };
    let caller = HttpCaller { peer, local, is_secure: false, subject: None };
    let mut connection = HttpConnection { service: &service, offer, caller, merit };
    let (tls, second_trust, name, rule) = match offer {
        Offer::Everything => {
            let tls = service.setup.credentials.as_ref().map(|own| (own, service.keys.https));
            (tls, service.setup.quorum_trust.as_ref(), "AdminServer", "admin.forceHttps is true")
        }
        Offer::Metrics => {
            let tls = service.setup.metrics_tls.as_ref().filter(|tls| tls.port == port);
            let tls = tls.map(|tls| (&tls.credentials, tls.https));
            (tls, None, "metrics provider", "this is metricsProvider.httpsPort")
        }
    };
    let Some((credentials, https)) = tls else {
        return connection.converse(stream).await;
    };
    let mut received = vec![0; HELLO_BYTES];
    let Ok(Ok(count @ 1..)) = timeout(idle, stream.peek(&mut received)).await else { return };
    let (first, credentials) = (received[0], credentials.for_client_hello(&received[..count]));
    drop(received);
    let either = second_trust.and_then(|quorum| credentials.or_trusted_by(quorum));
    let (config, either) = either.unzip();
    let config = || config.unwrap_or_else(|| credentials.current());
    let shaken = match (first, https) {
        (HANDSHAKE, _) => timeout(idle, TlsAcceptor::from(config()).accept(stream))
            .await
            .unwrap_or_else(|late| Err(late.into())),
        (_, Https::Offered) => return connection.converse(stream).await,
        _ => Err(io::Error::other(format!("it speaks no TLS, and {rule}"))),
    };
    match shaken {
        Ok(stream) => {
            let is_client =
                !service.setup.ignores_subjects && either.is_none_or(|either| either.first_has_accepted());
            let chain = stream.get_ref().1.peer_certificates().filter(|_| is_client);
            let subject = chain.and_then(|chain| Certificate::parse(chain.first()?)?.subject_name());
            connection.caller = HttpCaller { peer, local, is_secure: true, subject };
            connection.converse(stream).await;
        }
        Err(error) => {
            log::warn!(
                "Unsuccessful handshake of {peer} with the {name}: {}.",
                zkfast_tls::io_reason(&error)
            );
        }
    }
}

/// A connection after its TLS handshake, if it has one.
struct HttpConnection<'a> {
    service: &'a Arc<Service>,
    offer: Offer,
    caller: HttpCaller,
    merit: Merit,
}

impl HttpConnection<'_> {
    async fn converse(&self, stream: impl AsyncRead + AsyncWrite + Unpin) {
        let answer = service_fn(|request: Request<Incoming>| async move {
            self.merit.note(request.headers());
            if self.offer == Offer::Everything
                && let Some(words) = self.misuse_of_browser(&request)
            {
                return Ok(text(StatusCode::FORBIDDEN, "text/plain", words.to_owned()));
            }
            Ok::<_, Infallible>(self.answer_sparingly(request).await)
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            // `printf ... | nc` closes its sending side and then waits for the response.
            .half_close(true)
            .header_read_timeout(self.service.idle_timeout())
            .max_buf_size(HEAD_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), answer);
        if let Err(error) = connection.await {
            log::debug!("a connection over HTTP ended: {error}");
        }
    }

    /// The reason to suspect a cross-site request, if there is one.
    fn misuse_of_browser(&self, request: &Request<Incoming>) -> Option<&'static str> {
        let Self { service, ref caller, .. } = *self;
        let (path, headers) = (request.uri().path(), request.headers());
        let is_browser = origin::is_browser(headers);
        let is_checked =
            path.starts_with("/console/") || is_browser && !["/livez", "/readyz"].contains(&path);
        // With TLS the certificate tells a browser that the name is wrong.
        if is_checked && !caller.is_secure && service.hosts.is_rebound(headers) {
            return Some(
                "This server does not know the host name in this URL. Use localhost or an IP address, or add the name to \
             admin.allowedHosts in zoo.cfg.\n",
            );
        }
        // Backups and edits need a header that another site's page cannot send.
        let command = command_of(path, &service.keys.commands).and_then(Command::find);
        let changes = command.is_some_and(|command| command.act() != Act::None);
        (is_browser && changes && !service.hosts.is_same_origin(headers)).then_some(
        "This command changes the server, and another site may have asked for it. Follow its link in the list of commands, or \
         use curl.\n",
    )
    }

    /// Metrics responses are the same for all callers, so a recently cached one may be served.
    async fn answer_sparingly(&self, request: Request<Incoming>) -> Answer {
        let Self { service, offer, .. } = *self;
        let (uri, now) = (request.uri().clone(), Instant::now());
        let command = command_of(uri.path(), &service.keys.commands).filter(|_| offer == Offer::Everything);
        let is_numbers = uri.path() == "/metrics"
            || matches!(command, Some("monitor" | "mntr" | "server_stats" | "srvr" | "ruok"));
        if !is_numbers || request.method() != Method::GET {
            return answer(self, request).await;
        }
        if let Some(page) = service.recent.lock().await.find(&uri, now) {
            return page;
        }
        let page = answer(self, request).await;
        service.recent.lock().await.keep(uri, now, &page);
        page
    }
}

/// Routes a request, identifies its caller, and runs its handler.
async fn answer(connection: &HttpConnection<'_>, request: Request<Incoming>) -> Answer {
    let HttpConnection { service, offer, ref caller, .. } = *connection;
    let (mut head, body) = request.into_parts();
    let query = Query::parse(head.uri.query().unwrap_or_default());
    let (method, path, headers) = (&head.method, head.uri.path(), &mut head.headers);
    let command = match offer {
        Offer::Everything => command_of(path, &service.keys.commands),
        Offer::Metrics => None,
    };
    let (route, check) = Route::of(offer, method, path, command);

    let may_be_forwarded = check >= CallerCheck::Forwarded && service.keys.uses_forwarded_for;
    let forwarded = may_be_forwarded.then(|| caller.forwarded(headers));
    let caller = match &forwarded {
        None => caller,
        Some(Ok(caller)) => caller,
        Some(Err((status, words))) => {
            return json(*status, &refusal(command.unwrap_or("tree"), (*words).to_owned()));
        }
    };
    if check == CallerCheck::Ticket
        && let Err((status, words)) = service.tickets.redeem(headers, caller, Instant::now())
    {
        return json(status, &refusal("login", words.to_owned()));
    }

    run_handler(route, HttpCall { service, headers, caller, query: &query }, path, body).await
}

async fn run_handler(route: Route<'_>, call: HttpCall<'_>, path: &str, body: Incoming) -> Answer {
    let HttpCall { service, query, .. } = call;
    let commands = &service.keys.commands;
    match route {
        Route::Metrics => match service.metrics(query.get("names") == Some("prometheus")).await {
            Ok(page) => text(StatusCode::OK, crate::output::prometheus::CONTENT_TYPE, page),
            Err(error) => text(StatusCode::SERVICE_UNAVAILABLE, "text/plain", error + "\n"),
        },
        Route::Liveness => liveness(call),
        Route::Readiness => match service.setup.registry.session_obstacle() {
            None => text(StatusCode::OK, "text/plain", "ok\n".to_owned()),
            Some(reason) => text(StatusCode::SERVICE_UNAVAILABLE, "text/plain", format!("{reason}\n")),
        },
        Route::BackupFeed => feed::answer(call, path).await,
        Route::Login => console::logins::answer(call).await,
        Route::Tree => tree::answer(call).await,
        Route::Edit => edit::answer(call, body).await,
        Route::History => tree::history::answer(call).await,
        Route::Export => export::answer(call).await,
        Route::Busiest => console::busiest(call).await,
        Route::Status => console::status(service).await,
        Route::File => console::file(path, commands).unwrap_or_else(|| {
            let words =
                format!("there is nothing here; the console is at /, the commands are at {commands}\n");
            text(StatusCode::NOT_FOUND, "text/plain", words)
        }),
        Route::CommandList => text(StatusCode::OK, "text/html;charset=utf-8", page::links(commands)),
        Route::Sessions => sessions::answer(call).await,
        Route::Snapshot => backup::snapshot(call).await,
        Route::Restore => backup::restore(call, body).await,
        Route::Post(PostCommand::Handover) => handover::answer(call).await,
        Route::Post(PostCommand::CloseSession) => close_session::answer(call).await,
        Route::Post(PostCommand::Shed) => shed::answer(call, body).await,
        Route::Command(name) => run_command(call, name).await,
        Route::NeedsPost(command) => {
            let fields = refusal(command.name(), "use POST".to_owned());
            allowing("POST", json(StatusCode::METHOD_NOT_ALLOWED, &fields))
        }
        Route::WrongMethod(methods) => {
            let words = format!("this path allows only {methods}\n");
            allowing(methods, text(StatusCode::METHOD_NOT_ALLOWED, "text/plain", words))
        }
        Route::OnlyMetrics => {
            text(StatusCode::NOT_FOUND, "text/plain", "the numbers are at /metrics\n".to_owned())
        }
    }
}

/// The tools find the local login through this page.
fn liveness(call: HttpCall<'_>) -> Answer {
    let mut answer = text(StatusCode::OK, "text/plain", "ok\n".to_owned());
    if call.caller.is_on_this_host() {
        let directory = local_login::encode_directory(&call.service.setup.data_dir);
        let value = HeaderValue::try_from(directory).expect("Base64 is valid in a header");
        answer.headers_mut().insert(local_login::DIRECTORY_HEADER, value);
    }
    answer
}

async fn run_command(call: HttpCall<'_>, name: &str) -> Answer {
    let Some(command) = Command::find(name) else {
        return json(StatusCode::OK, &refusal(name, format!("Unknown command: {name}")));
    };
    if command.is_guarded()
        && let Err((status, words)) = call.may_run(command.word).await
    {
        return json(status, &refusal(command.names[0], words.to_owned()));
    }
    if command.is_listing() {
        return listings::answer(call.service, command).await;
    }
    match call.service.run(command, call.query).await {
        Ok(reply) => json(StatusCode::OK, &reply),
        Err(error) => json(StatusCode::OK, &refusal(command.names[0], error)),
    }
}

fn allowing(methods: &'static str, mut answer: Answer) -> Answer {
    answer.headers_mut().insert(ALLOW, HeaderValue::from_static(methods));
    answer
}

/// The part of the path after `/commands/`; empty for `/commands` itself.
fn command_of<'a>(path: &'a str, commands: &str) -> Option<&'a str> {
    let below = path.strip_prefix(commands).filter(|rest| rest.is_empty() || rest.starts_with('/'))?;
    Some(below.trim_start_matches('/')).filter(|name| !name.contains('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_routed_under_their_url_prefix() {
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
