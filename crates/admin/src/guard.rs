//! Who may do what on the AdminServer (O102, O103). There are two rules:
//!
//! 1. An administrator is a super user or the holder of the local login. The ACL of `/` names others only
//!    with `admin.trustRootAcl`, because any client may add its own identity to the default ACL.
//! 2. Other callers get no more than the client ports would give them.

use super::{Service, commands::NOT_SERVING, query::Query};
use crate::metrics::four_letter::Word;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use hyper::{HeaderMap, StatusCode, header::AUTHORIZATION};
use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
};
use zkfast_config::tls::ClientAuth;
use zkfast_host::admin::local_login;
use zkfast_tree::acl;
use zkfast_wire::{Acl, Id, Perms};

/// The peer of an HTTP connection.
#[derive(Clone, Debug)]
pub struct HttpCaller {
    /// The peer's address.
    pub peer: SocketAddr,
    /// The address of this host that the peer has connected to.
    pub local: IpAddr,
    /// Whether the connection uses TLS.
    pub is_secure: bool,
    /// The subject of the peer's certificate, if it presented one that the client ports trust.
    pub subject: Option<String>,
}

/// A request without its body, with its caller and the service that answers it.
#[derive(Clone, Copy)]
pub(crate) struct HttpCall<'a> {
    pub(crate) service: &'a Arc<Service>,
    pub(crate) headers: &'a HeaderMap,
    pub(crate) caller: &'a HttpCaller,
    pub(crate) query: &'a Query,
}

/// Authenticates a caller from a scheme and its data; `None` if that fails.
pub type Identify = Box<dyn Fn(&str, Option<&[u8]>, &HttpCaller) -> Option<Vec<Id<'static>>> + Send + Sync>;

/// The status code and message of a denied request. The codes, and the first words, are Apache's.
pub(crate) type Denial = (StatusCode, &'static str);

/// CSRF protection: browsers do not let a cross-origin page send a custom header here.
pub(crate) const PROOF_OF_ORIGIN: &str = "x-console";

/// The individual permissions. A caller has ALL if it has each of them.
const PERMISSIONS: [Perms; 5] = [Perms::READ, Perms::WRITE, Perms::CREATE, Perms::DELETE, Perms::ADMIN];

const NO_LOGIN: Denial = (StatusCode::UNAUTHORIZED, "Auth info is missing for the command");
const WRONG_LOGIN: Denial = (StatusCode::UNAUTHORIZED, "Not authenticated");
const NO_ADMINISTRATOR: Denial = (
    StatusCode::FORBIDDEN,
    "Not authorized: this needs a super user, or the local login in the file zkfast.login of dataDir",
);
const NOT_PUBLISHED: Denial = (
    StatusCode::FORBIDDEN,
    "Not authorized: the client ports do not offer you this command (see 4lw.commands.whitelist), so it \
     needs a super user, or the local login in the file zkfast.login of dataDir",
);
const NO_CLIENT_PORT: Denial = (
    StatusCode::UNAUTHORIZED,
    "This server shows its tree only to administrators, and to callers that its client ports admit. They \
     require a client certificate, or do not listen on this address.",
);
const NOT_AS_ENFORCED: Denial = (
    StatusCode::UNAUTHORIZED,
    "This server shows its tree only to administrators, and to callers that authenticated as \
     enforce.auth.schemes requires.",
);

impl<'a> HttpCall<'a> {
    /// The `user:password` of the caller's digest login.
    pub(crate) fn digest_login(self) -> Option<&'a [u8]> {
        self.headers.get(AUTHORIZATION)?.as_bytes().strip_prefix(b"digest ")
    }

    /// The caller's identities. As for a client, these are its logins, its address and its certificate.
    /// Fails if the caller has sent logins and none is valid.
    pub(crate) fn identities(self) -> Result<Vec<Id<'static>>, Denial> {
        let identify = |scheme, data| (self.service.security.identify)(scheme, data, self.caller);
        let logins = self.headers.get_all(AUTHORIZATION).into_iter().filter_map(|value| {
            let mut words = str::from_utf8(value.as_bytes()).ok()?.splitn(2, ' ');
            let (scheme, data) = (words.next()?, words.next());
            // Apache refuses a third word. The console accepts spaces in a password, as the client port does.
            if data.is_some_and(|data| data.contains(' ')) && !self.headers.contains_key(PROOF_OF_ORIGIN) {
                return None;
            }
            identify(scheme, data.map(str::as_bytes))
        });
        let mut all: Vec<_> = logins.flatten().collect();
        if all.is_empty() && self.headers.contains_key(AUTHORIZATION) {
            return Err(WRONG_LOGIN);
        }
        for id in ["ip", "x509"].into_iter().filter_map(|scheme| identify(scheme, None)).flatten() {
            if !all.contains(&id) {
                all.push(id);
            }
        }
        Ok(all)
    }

    /// Checks that the caller is an administrator (rule 1).
    pub(crate) async fn administrator(self) -> Result<(), Denial> {
        // Another site's page has the browser's address and certificate, but can send neither header.
        if !self.headers.contains_key(AUTHORIZATION) && !self.headers.contains_key(PROOF_OF_ORIGIN) {
            return Err(NO_LOGIN);
        }
        let identities = self.identities()?;
        if is_super(&identities) {
            return Ok(());
        }
        if !self.service.cfg.admin.trusts_root_acl {
            return Err(NO_ADMINISTRATOR);
        }
        let reader =
            self.service.reader().await.map_err(|_| (StatusCode::SERVICE_UNAVAILABLE, NOT_SERVING))?;
        let root = reader.node("/").expect("there is always a root");
        if grants_all_by_name(root.acl(), &identities) { Ok(()) } else { Err(NO_ADMINISTRATOR) }
    }

    /// Rule 2 for znodes: the identities to which their ACLs apply.
    /// Fails if the server would not serve a client with these identities.
    pub(crate) fn client_identities(self) -> Result<Vec<Id<'static>>, Denial> {
        let (identities, enforced) = (self.identities()?, &self.service.cfg.protection.enforced_schemes);
        let is_enforced = |id: &Id<'_>| enforced.iter().any(|scheme| *scheme == id.scheme);
        if is_super(&identities) {
            Ok(identities)
        } else if !self.reaches_a_client_port() {
            Err(NO_CLIENT_PORT)
        } else if enforced.is_empty() || identities.iter().any(is_enforced) {
            Ok(identities)
        } else {
            Err(NOT_AS_ENFORCED)
        }
    }

    /// Rule 2 for commands: whether the caller may run the equivalent of the four-letter command `word`.
    pub(crate) async fn may_run(self, word: Word) -> Result<(), Denial> {
        let reloaded = self.service.setup.reloads.last();
        let whitelist = &reloaded.as_deref().unwrap_or(&self.service.cfg).whitelist;
        if whitelist.allows(word.text()) && self.reaches_a_client_port() {
            return Ok(());
        }
        self.administrator().await.map_err(|denial| match denial {
            NO_LOGIN | NO_ADMINISTRATOR => NOT_PUBLISHED,
            other => other,
        })
    }

    /// Whether a client port listens where the caller can connect, and would accept the connection.
    fn reaches_a_client_port(self) -> bool {
        let HttpCall { service, caller, .. } = self;
        let [plain, secure] = (service.setup.client_addresses)();
        // The TLS port is closed to a caller without a trusted certificate, if it requires one.
        let is_trusted = caller.subject.is_some() || service.cfg.tls.keys.client_auth != ClientAuth::Need;
        let is_reached = |port: SocketAddr| {
            let bound = port.ip().to_canonical();
            bound.is_unspecified() || bound == caller.local.to_canonical() || caller.is_on_this_host()
        };
        plain.into_iter().chain(secure.filter(|_| is_trusted)).any(is_reached)
    }
}

/// A random password or ticket token, which is safe in a header and in a URL.
pub fn random_secret() -> Option<String> {
    let mut random = [0; 32];
    getrandom::fill(&mut random).ok()?;
    Some(URL_SAFE_NO_PAD.encode(random))
}

/// The local login counts as a super user.
pub(crate) fn is_super(identities: &[Id<'_>]) -> bool {
    identities.iter().any(|id| id.scheme == "super")
}

/// Whether `list` grants every permission to these identities. `world:anyone` does not count.
fn grants_all_by_name(list: &[Acl<'_>], identities: &[Id<'_>]) -> bool {
    let named = || list.chunks(1).filter(|entry| entry[0].id.scheme != "world");
    PERMISSIONS.into_iter().all(|perm| named().any(|entry| acl::allowed(entry, perm, identities)))
}

impl HttpCaller {
    pub(crate) fn is_on_this_host(&self) -> bool {
        local_login::is_same_host(self.local, self.peer.ip())
    }

    /// The caller on whose behalf a proxy asks (`IPAuthenticationProvider.usexforwardedfor`): the last address of `X-Forwarded-For`,
    /// which the nearest proxy added. The client may have written the others.
    /// Fails if that is not an IP address, because the proxy's own address must not count instead.
    pub(crate) fn forwarded(&self, headers: &HeaderMap) -> Result<Self, Denial> {
        let Some(list) = headers.get_all("x-forwarded-for").iter().next_back() else {
            return Ok(self.clone());
        };
        let last = list.to_str().unwrap_or_default().rsplit(',').next().unwrap_or_default().trim();
        let address = last.trim_matches(['[', ']']).parse().map(|ip| SocketAddr::new(ip, 0));
        let wrong = (StatusCode::BAD_REQUEST, "X-Forwarded-For does not end with an IP address");
        let peer = address.or_else(|_| last.parse()).map_err(|_| wrong)?;
        // The address at which the proxy reaches this server says nothing about its client.
        Ok(Self { peer, local: Ipv4Addr::UNSPECIFIED.into(), ..self.clone() })
    }
}
