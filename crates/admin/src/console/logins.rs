//! The check of a console's login, and the tickets that carry it across a reload, so that the browser stores
//! no password.
//!
//! A ticket is a random name for an `Authorization` header. It exists only in this server's memory, and is
//! valid only from the address and the certificate that logged in. It is not a cookie, because browsers send
//! cookies to every port of a host, and on behalf of other pages.

use crate::{
    content::{Answer, json},
    guard::{Denial, HttpCall, HttpCaller, random_secret},
    metrics::mutex::locked,
    reply::{refusal, success},
    tree::{ReadAccess, visitor},
};
use hyper::{
    HeaderMap, StatusCode,
    header::{AUTHORIZATION, HeaderValue},
};
use serde::Serialize;
use std::{
    net::IpAddr,
    ops::ControlFlow,
    sync::Mutex,
    time::{Duration, Instant},
};
use subtle::ConstantTimeEq;
use zkfast_client::path;
use zkfast_tree::NodeRef;

const TICKET_HEADER: &str = "x-console-ticket";
/// A page in a background tab can renew its ticket only once a minute.
const IDLE_MAX: Duration = Duration::from_secs(5 * 60);
const AGE_MAX: Duration = Duration::from_secs(12 * 3600);
/// Any password makes a digest, so anybody can get tickets. A new ticket never displaces another.
const TICKETS_MAX: usize = 256;
const TICKETS_PER_ADDRESS_MAX: usize = 64;
/// How long the tree is searched for an ACL that names a login, as long as for a name.
const VERIFY_TIME: Duration = Duration::from_secs(2);

const EXPIRED: Denial = (StatusCode::GONE, "The login has expired. Log in again.");

struct LoginTicket {
    name: String,
    authorization: Vec<u8>,
    holder: TicketHolder,
    issued: Instant,
    used: Instant,
}

/// The address, whether it uses TLS, and the subject of the certificate.
type TicketHolder = (IpAddr, bool, Option<String>);

fn holder_of(caller: &HttpCaller) -> TicketHolder {
    (caller.peer.ip(), caller.is_secure, caller.subject.clone())
}

impl LoginTicket {
    fn is_named(&self, name: &HeaderValue) -> bool {
        self.name.as_bytes().ct_eq(name.as_bytes()).into()
    }
}

/// The valid tickets.
#[derive(Default)]
pub(crate) struct LoginTickets(Mutex<Vec<LoginTicket>>);

impl LoginTickets {
    /// Sets `Authorization` from the ticket in `headers`, if there is one.
    pub(crate) fn redeem(
        &self,
        headers: &mut HeaderMap,
        caller: &HttpCaller,
        now: Instant,
    ) -> Result<(), Denial> {
        let Some(name) = headers.get(TICKET_HEADER) else { return Ok(()) };
        self.expire(now);
        let mut tickets = locked(&self.0);
        let ticket = tickets.iter_mut().find(|ticket| ticket.is_named(name));
        let ticket = ticket.filter(|ticket| ticket.holder == holder_of(caller)).ok_or(EXPIRED)?;
        ticket.used = now;
        headers.insert(AUTHORIZATION, HeaderValue::from_bytes(&ticket.authorization).map_err(|_| EXPIRED)?);
        Ok(())
    }

    /// Drops the expired tickets with their passwords.
    pub(crate) fn expire(&self, now: Instant) {
        locked(&self.0).retain(|ticket| now < ticket.used + IDLE_MAX && now < ticket.issued + AGE_MAX);
    }

    /// `None` if there is no room. The login then lasts until the page is reloaded.
    fn issue(&self, authorization: &[u8], caller: &HttpCaller, now: Instant) -> Option<String> {
        let mut tickets = locked(&self.0);
        let own_count = tickets.iter().filter(|ticket| ticket.holder.0 == caller.peer.ip()).count();
        if tickets.len() >= TICKETS_MAX || own_count >= TICKETS_PER_ADDRESS_MAX {
            return None;
        }
        let name = random_secret()?;
        let (authorization, holder) = (authorization.to_vec(), holder_of(caller));
        tickets.push(LoginTicket { name: name.clone(), authorization, holder, issued: now, used: now });
        Some(name)
    }
}

#[derive(Serialize)]
#[serde(untagged)]
enum LoginReply {
    Verified { is_verified: bool },
    LoggedIn { ticket: Option<String>, is_administrator: bool },
}

/// `POST /console/login` issues a ticket, or renews the request's ticket, and reports whether the caller is
/// an administrator. `?out=true` revokes that ticket. `?verify=PATH` only checks the password.
pub(crate) async fn answer(call: HttpCall<'_>) -> Answer {
    let reply = match (call.identities(), call.query.get("verify")) {
        (Err((status, words)), _) => Err((status, words.to_owned())),
        (Ok(_), Some(path)) => {
            is_verified(call, path).await.map(|is_verified| LoginReply::Verified { is_verified })
        }
        (Ok(_), None) => {
            let is_administrator = call.administrator().await.is_ok();
            Ok(LoginReply::LoggedIn { ticket: ticket_of(call), is_administrator })
        }
    };
    match reply {
        Ok(fields) => json(StatusCode::OK, &success("login").prepend(fields)),
        Err((status, words)) => json(status, &refusal("login", words)),
    }
}

fn ticket_of(call: HttpCall<'_>) -> Option<String> {
    let tickets = &call.service.tickets;
    match call.headers.get(TICKET_HEADER) {
        Some(name) if call.query.get("out") == Some("true") => {
            locked(&tickets.0).retain(|ticket| !ticket.is_named(name));
            None
        }
        Some(name) => name.to_str().ok().map(str::to_owned),
        None => tickets.issue(call.headers.get(AUTHORIZATION)?.as_bytes(), call.caller, Instant::now()),
    }
}

/// Whether the digest login is a super user's, or an ACL names it. The server has no list of users, and any
/// password makes a digest, so this is the only evidence that a password is right.
///
/// Only the znode at `path` and those that the caller can list count. It could try the password on them
/// through a client port too.
async fn is_verified(call: HttpCall<'_>, path: &str) -> Result<bool, (StatusCode, String)> {
    // The address and the certificate prove nothing about the password.
    let login = call.headers.get(AUTHORIZATION).and_then(|value| value.as_bytes().strip_prefix(b"digest "));
    let proved = login.and_then(|login| (call.service.setup.identify)("digest", Some(login), call.caller));
    let Some(proved) = proved else { return Ok(false) };
    if proved.iter().any(|id| id.scheme == "super") {
        return Ok(true);
    }
    let (mut visitor, path) = (visitor(call).await?, path.to_owned());
    let search = move || {
        let is_named = |node: NodeRef<'_>| node.acl().iter().any(|entry| proved.contains(&entry.id));
        visitor.proceed()?;
        if visitor.reader.node(&path).is_some_and(is_named) {
            return Ok(true);
        }
        let (until, mut hidden) = (Instant::now() + VERIFY_TIME, None::<String>);
        let flow = visitor.walk("/", |node, access| {
            if hidden.as_ref().is_none_or(|top| path::relative(top, node.path()).is_none()) {
                if is_named(node) {
                    return ControlFlow::Break(true);
                }
                hidden = (access == ReadAccess::Denied).then(|| node.path().to_owned());
            }
            if Instant::now() < until { ControlFlow::Continue(()) } else { ControlFlow::Break(false) }
        })?;
        Ok(flow.break_value() == Some(true))
    };
    let found: Result<bool, Denial> = tokio::task::spawn_blocking(search).await.unwrap_or(Ok(false));
    found.map_err(|(status, words)| (status, words.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a copied ticket works from another host or for ever, or strangers displace a ticket.
    #[test]
    fn ticket_is_bound_to_its_caller_and_expires() {
        let (tickets, start) = (LoginTickets::default(), Instant::now());
        let caller = |host| HttpCaller {
            peer: ([127, 0, 0, host], 1).into(),
            local: [127, 0, 0, 1].into(),
            is_secure: false,
            subject: None,
        };
        let issue = |host| tickets.issue(b"digest ann:secret", &caller(host), start);
        let is_valid = |name: &str, host, minutes: u64| {
            let mut headers = HeaderMap::new();
            headers.insert(TICKET_HEADER, name.parse().expect("a header"));
            tickets.redeem(&mut headers, &caller(host), start + Duration::from_secs(60 * minutes)).is_ok()
        };
        let [used, idle] = [1, 1].map(|host| issue(host).expect("a ticket"));
        assert_eq!((0..300).filter_map(|_| issue(2)).count(), TICKETS_PER_ADDRESS_MAX);
        assert!(!is_valid(&used, 2, 0));
        assert!(is_valid(&used, 1, 4));
        assert!(!is_valid(&idle, 1, 5));
        assert_eq!((5..1000).find(|minutes| !is_valid(&used, 1, *minutes)), Some(12 * 60));
    }
}
