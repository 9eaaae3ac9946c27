//! The address of an AdminServer, or of a client port that reports where its AdminServer listens.

use hyper::Uri;
use std::{fmt, str::FromStr};

/// An address as it is written after `--server` or `--admin-server`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct AdminUrl {
    /// Whether the scheme is https. `None` if no scheme was written; the address may then be a client port.
    pub(crate) is_secure: Option<bool>,
    /// With brackets if it is an IPv6 address.
    pub(crate) host: String,
    /// `None` stands for the default client port.
    pub(crate) port: Option<u16>,
}

impl FromStr for AdminUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const FORM: &str = "write each server as HOST:PORT, http://HOST:PORT or https://HOST:PORT";
        let text = text.trim();
        let uri: Uri = if text.contains("://") { text.parse() } else { format!("http://{text}").parse() }
            .map_err(|_| FORM)?;
        let (Some(scheme @ ("http" | "https")), Some(authority)) = (uri.scheme_str(), uri.authority()) else {
            return Err(FORM);
        };
        if authority.as_str().contains('@') {
            return Err("give user and password with --digest-file");
        }
        let port =
            (authority.as_str() != authority.host()).then(|| authority.port_u16().ok_or(FORM)).transpose()?;
        let is_secure = text.contains("://").then_some(scheme == "https");
        if is_secure.is_some() && port.is_none() {
            return Err("add the AdminServer's port to its URL, as in http://HOST:8080");
        }
        Ok(Self { is_secure, host: authority.host().to_owned(), port })
    }
}

impl fmt::Display for AdminUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = self.is_secure.map_or("", |is_secure| if is_secure { "https://" } else { "http://" });
        write!(f, "{scheme}{}", self.host)?;
        self.port.map_or(Ok(()), |port| write!(f, ":{port}"))
    }
}
