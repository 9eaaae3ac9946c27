//! The SASL mechanism GSSAPI (RFC 4752), for both sides. A login has these steps:
//!
//! 1. The client sends its Kerberos ticket.
//! 2. The server authenticates itself, if the client has requested that.
//! 3. The server sends a signed offer of "no security layer", and the client returns a signed acceptance.

use crate::{
    gss::{self, GssContext, GssCredential, GssName, GssUsage},
    jaas::{LoginModule, Section},
    terms::{LoginStep, Refusal, TOKEN_BYTES_MAX, UnfitSection},
};
use std::ffi::{CStr, CString};

/// The bit for "no security layer", and a maximum buffer size of 0.
const NO_LAYER: [u8; 4] = [1, 0, 0, 0];

/// The default realm of `krb5.conf`. `None` without one, or if the library is not installed.
pub fn default_realm() -> Option<String> {
    let name = GssName::new("anybody").ok()?.text().ok()?;
    Some(name.split_once('@')?.1.to_owned())
}

/// The principal of one side, and the location of its keys. The keys are looked up for each login. So a new
/// keytab needs no restart, and the library fetches a new ticket when the old one expires.
#[derive(Debug)]
pub(crate) struct KerberosKeys {
    principal: Option<String>,
    usage: GssUsage,
    store: Vec<(&'static CStr, CString)>,
}

impl KerberosKeys {
    /// Reads the options of a `Krb5LoginModule`, and checks the keytab. It does not contact the KDC, which
    /// may be down at the moment.
    pub(crate) fn new(
        section: &Section,
        module: &LoginModule,
        usage: GssUsage,
    ) -> Result<Self, UnfitSection> {
        let unfit =
            |what: String, fix| UnfitSection { what: format!("section {}: {what}", section.name), fix };
        gss::load().map_err(|error| {
            let fix = "Install MIT Kerberos' library: libgssapi-krb5-2 on Debian, krb5-libs on Red Hat.";
            unfit(format!("Kerberos cannot be loaded: {error}"), fix)
        })?;
        let entry = |key, value: &str| match CString::new(value) {
            Ok(value) => Ok((key, value)),
            Err(_) => Err(unfit("a name has a zero byte".to_owned(), "Write a backslash twice.")),
        };
        let principal = module.option("principal").filter(|name| *name != "*").map(str::to_owned);
        let keytab =
            module.option("keyTab").map_or("/etc/krb5.keytab", |path| path.trim_start_matches("file:"));
        if matches!(usage, GssUsage::Initiate) && !module.is_on("useKeyTab") {
            let store = module.option("ticketCache").map(|cache| entry(c"ccache", cache)).transpose()?;
            return Ok(Self { principal, usage, store: store.into_iter().collect() });
        }
        let Some(name) = module.option("principal") else {
            return Err(unfit("no principal is named".to_owned(), "Add principal=\"zookeeper/HOST@REALM\"."));
        };
        let accepting = Self { principal, usage: GssUsage::Accept, store: vec![entry(c"keytab", keytab)?] };
        accepting.acquire().map_err(|error| {
            let fix = "The server's user must be able to read the keytab, and `klist -k` must list that principal in it.";
            unfit(format!("no key of {name} in {keytab}: {error}"), fix)
        })?;
        Ok(match usage {
            GssUsage::Accept => accepting,
            GssUsage::Initiate => {
                let store =
                    vec![entry(c"client_keytab", keytab)?, entry(c"ccache", &format!("MEMORY:{name}"))?];
                Self { usage, store, ..accepting }
            }
        })
    }

    fn acquire(&self) -> Result<GssCredential, Refusal> {
        let name = self.principal.as_deref().map(GssName::new).transpose()?;
        GssCredential::acquire(name.as_ref(), self.usage, &self.store)
    }
}

/// The server's state after it has accepted a ticket.
pub(crate) struct KerberosServer {
    context: GssContext,
    name: String,
    has_sent_offer: bool,
}

impl KerberosServer {
    /// Verifies the ticket in the client's first token.
    pub(crate) fn new(keys: &KerberosKeys, token: &[u8]) -> Result<(Self, LoginStep), Refusal> {
        if token.is_empty() || token.len() > TOKEN_BYTES_MAX {
            return Err(Refusal::new("the token is no ticket, and this server asks for Kerberos"));
        }
        let mut context = GssContext::new();
        let (proof, name) = context.accept(&keys.acquire()?, token)?;
        let mut server = Self { context, name: name.text()?, has_sent_offer: false };
        let step = if proof.is_empty() { server.step(&[])? } else { LoginStep::Challenge(proof) };
        Ok((server, step))
    }

    pub(crate) fn step(&mut self, token: &[u8]) -> Result<LoginStep, Refusal> {
        if !std::mem::replace(&mut self.has_sent_offer, true) {
            return self.context.sign(&NO_LAYER).map(LoginStep::Challenge);
        }
        check_no_layer(&self.context.verify(token)?)?;
        Ok(LoginStep::Proven { token: None, name: self.name.clone() })
    }
}

/// The client's state after it has sent its ticket.
pub(crate) struct KerberosClient {
    context: GssContext,
    credential: GssCredential,
    target: GssName,
    is_server_proven: bool,
}

impl KerberosClient {
    /// Starts a login, and returns the first token for the principal `target`.
    pub(crate) fn new(keys: &KerberosKeys, target: &str) -> Result<(Self, Vec<u8>), Refusal> {
        let (credential, target) = (keys.acquire()?, GssName::new(target)?);
        let mut client = Self { context: GssContext::new(), credential, target, is_server_proven: false };
        let (token, _) = client.step(&[])?;
        Ok((client, token))
    }

    /// Processes the server's token. Returns the response, and whether it is the client's last one.
    pub(crate) fn step(&mut self, token: &[u8]) -> Result<(Vec<u8>, bool), Refusal> {
        if self.is_server_proven {
            check_no_layer(&self.context.verify(token)?)?;
            return Ok((self.context.sign(&NO_LAYER)?, true));
        }
        let answer;
        (answer, self.is_server_proven) = self.context.initiate(&self.credential, &self.target, token)?;
        Ok((answer, false))
    }
}

/// Fails unless the peer's signed `message` allows "no security layer".
fn check_no_layer(message: &[u8]) -> Result<(), Refusal> {
    match message {
        [layers, _, _, _, ..] if layers & NO_LAYER[0] != 0 => Ok(()),
        _ => Err(Refusal::new("the other end insists on a security layer, which ZooKeeper does not have")),
    }
}
