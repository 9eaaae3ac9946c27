//! `/console/login`: verifies the password of a console user, and issues tickets. The page stores a ticket
//! instead of the password, so that the login survives a reload.
//!
//! A ticket is a random token that stands for an `Authorization` header. It exists only in this server's
//! memory, and is valid only from the address and the certificate that logged in. It is not a cookie, because
//! browsers send cookies to every port of a host, and on behalf of other pages.

use crate::{
    content::{Answer, HttpError, json},
    guard::{Denial, HttpCall, HttpCaller, is_super, random_secret},
    metrics::mutex::locked,
    reply::success,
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
use zkfast_tree::NodeRef;

const TICKET_HEADER: &str = "x-console-ticket";
/// An unused ticket expires after this time. A page in a background tab can renew it only once a minute.
const IDLE_MAX: Duration = Duration::from_secs(5 * 60);
const AGE_MAX: Duration = Duration::from_secs(12 * 3600);
/// The digest scheme accepts any password, so anybody can get tickets. At these limits a new ticket is
/// refused, so that strangers cannot evict the ticket of an operator.
const TICKETS_MAX: usize = 256;
const TICKETS_PER_ADDRESS_MAX: usize = 64;
/// The time limit of [`is_verified`]'s search of the tree. The console's search for a name has the same
/// limit.
const VERIFY_TIME: Duration = Duration::from_secs(2);

const EXPIRED: Denial = (StatusCode::GONE, "The login has expired. Log in again.");

struct LoginTicket {
    token: String,
    authorization: Vec<u8>,
    holder: TicketHolder,
    issued: Instant,
    used: Instant,
}

/// The caller that may use a ticket: its address, whether it uses TLS, and the subject of its certificate.
type TicketHolder = (IpAddr, bool, Option<String>);

fn holder_of(caller: &HttpCaller) -> TicketHolder {
    (caller.peer.ip(), caller.is_secure, caller.subject.clone())
}

impl LoginTicket {
    fn has_token(&self, token: &HeaderValue) -> bool {
        self.token.as_bytes().ct_eq(token.as_bytes()).into()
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
        let Some(token) = headers.get(TICKET_HEADER) else { return Ok(()) };
        self.expire(now);
        let mut tickets = locked(&self.0);
        let ticket = tickets.iter_mut().find(|ticket| ticket.has_token(token));
        let ticket = ticket.filter(|ticket| ticket.holder == holder_of(caller)).ok_or(EXPIRED)?;
        ticket.used = now;
        headers.insert(AUTHORIZATION, HeaderValue::from_bytes(&ticket.authorization).map_err(|_| EXPIRED)?);
        Ok(())
    }

    /// Drops the expired tickets with their passwords.
    pub(crate) fn expire(&self, now: Instant) {
        locked(&self.0).retain(|ticket| now < ticket.used + IDLE_MAX && now < ticket.issued + AGE_MAX);
    }

    /// Returns the token of a new ticket, or `None` at a limit. The login then lasts until the page is
    /// reloaded.
    fn issue(&self, authorization: &[u8], caller: &HttpCaller, now: Instant) -> Option<String> {
        let mut tickets = locked(&self.0);
        let own_count = tickets.iter().filter(|ticket| ticket.holder.0 == caller.peer.ip()).count();
        if tickets.len() >= TICKETS_MAX || own_count >= TICKETS_PER_ADDRESS_MAX {
            return None;
        }
        let token = random_secret()?;
        let (authorization, holder) = (authorization.to_vec(), holder_of(caller));
        tickets.push(LoginTicket { token: token.clone(), authorization, holder, issued: now, used: now });
        Some(token)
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
pub(crate) async fn answer(call: HttpCall<'_>) -> Result<Answer, HttpError> {
    call.identities()?;
    let fields = if let Some(path) = call.query.get("verify") {
        LoginReply::Verified { is_verified: is_verified(call, path).await? }
    } else {
        let is_administrator = call.administrator().await.is_ok();
        LoginReply::LoggedIn { ticket: issue_or_revoke_ticket(call), is_administrator }
    };
    Ok(json(StatusCode::OK, &success("login").prepend(fields)))
}

/// Returns the token that the page must store. A request that has a ticket keeps it, unless it logs out.
fn issue_or_revoke_ticket(call: HttpCall<'_>) -> Option<String> {
    let tickets = &call.service.tickets;
    match call.headers.get(TICKET_HEADER) {
        Some(token) if call.query.get("out") == Some("true") => {
            locked(&tickets.0).retain(|ticket| !ticket.has_token(token));
            None
        }
        Some(token) => token.to_str().ok().map(str::to_owned),
        None => tickets.issue(call.headers.get(AUTHORIZATION)?.as_bytes(), call.caller, Instant::now()),
    }
}

/// Whether the caller's digest identity is a super user or appears in an ACL. The server has no list of users
/// and accepts any password, so this is the only evidence that a password is right.
///
/// The search covers only the znode at `path` and the znodes that the caller can list. That reveals nothing
/// new: the caller could test the password against the same znodes through a client port.
async fn is_verified(call: HttpCall<'_>, path: &str) -> Result<bool, HttpError> {
    // The address and the certificate prove nothing about the password.
    let identify = |login| (call.service.security.identify)("digest", Some(login), call.caller);
    let Some(identities) = call.digest_login().and_then(identify) else { return Ok(false) };
    if is_super(&identities) {
        return Ok(true);
    }
    let (mut visitor, path) = (visitor(call).await?, path.to_owned());
    let search = move || {
        let has_identity = |node: NodeRef<'_>| node.acl().iter().any(|entry| identities.contains(&entry.id));
        visitor.keep_reader_active()?;
        if visitor.reader.node(&path).is_some_and(has_identity) {
            return Ok(true);
        }
        let deadline = Instant::now() + VERIFY_TIME;
        let flow = visitor.walk("/", |node, access| {
            if access != ReadAccess::BelowDenied && has_identity(node) {
                return ControlFlow::Break(true);
            }
            if Instant::now() < deadline { ControlFlow::Continue(()) } else { ControlFlow::Break(false) }
        })?;
        Ok(flow.break_value() == Some(true))
    };
    tokio::task::spawn_blocking(search).await.unwrap_or(Ok(false))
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
