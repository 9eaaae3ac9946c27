//! Protects the AdminServer from web pages that an operator visits. It does no I/O.
//!
//! There are two attacks. With DNS rebinding, the page's own host name resolves to this server, so the page
//! can read the responses. The `Host` header reveals that. With cross-site request forgery, the page only
//! loads a URL of this server, for example as an image, which is enough to run a command that changes
//! something.
//!
//! Probes, scrapers and scripts may call the server by any name, so the checks go by headers that a page can neither remove nor
//! forge: `Accept-Language`, `Sec-Fetch-*`, `Origin` and `Referer` (Fetch Standard, forbidden request headers).

use hyper::{
    HeaderMap,
    header::{ACCEPT_LANGUAGE, AsHeaderName, HOST, ORIGIN, REFERER},
};
use std::net::IpAddr;

const SITE: &str = "sec-fetch-site";

/// The names by which a browser may call this server.
pub(crate) struct AllowedHosts {
    /// In lower case. `*.example.org` stands for all below it, `*` for all.
    names: Vec<String>,
    /// Whether `admin.allowedHosts` is set.
    is_configured: bool,
}

impl AllowedHosts {
    /// Allows `localhost`, IP addresses, `admin.allowedHosts` and the server's own names.
    pub(crate) fn new(configured: &[String], own: &[String]) -> Self {
        let names = configured.iter().chain(own).map(String::as_str).chain(["localhost", "*.localhost"]);
        Self { names: names.map(name_of).collect(), is_configured: !configured.is_empty() }
    }

    /// Whether the request may come from a page whose name was rebound to this server. The peer's address
    /// tells nothing: behind a container's published port, a browser on the same machine has another one.
    pub(crate) fn is_rebound(&self, headers: &HeaderMap) -> bool {
        // Browsers send `Sec-Fetch-Site` only to localhost and over HTTPS. For any other name, a proxy has
        // therefore presented a certificate for that name.
        let is_name_verified = headers.contains_key(SITE);
        !is_name_verified
            && header(headers, HOST)
                .map(name_of)
                .is_some_and(|name| name.parse::<IpAddr>().is_err() && !self.has(&name))
    }

    /// Whether a browser's request was made by the operator, or by a page of this server. Without `Sec-Fetch-Site` a typed URL
    /// looks like that of a page which hides its referrer.
    pub(crate) fn is_same_origin(&self, headers: &HeaderMap) -> bool {
        if let Some(site) = header(headers, SITE) {
            return site == "same-origin" || site == "none";
        }
        let source = header(headers, ORIGIN).or(header(headers, REFERER));
        let Some(source) = source.and_then(|url| url.split('/').nth(2)) else { return false };
        // A proxy may have replaced the Host header.
        header(headers, HOST) == Some(source) || self.is_configured && self.has(&name_of(source))
    }

    fn has(&self, name: &str) -> bool {
        self.names
            .iter()
            .any(|own| own.strip_prefix('*').map_or(own == name, |domain| name.ends_with(domain)))
    }
}

/// Whether the request comes from a browser. Node.js also sends `Accept-Language`, but unlike a browser it
/// sends `Sec-Fetch-Mode` without `Sec-Fetch-Site`.
pub(crate) fn is_browser(headers: &HeaderMap) -> bool {
    let is_node = headers.contains_key("sec-fetch-mode") && !headers.contains_key(SITE);
    !is_node
        && [ACCEPT_LANGUAGE.as_str(), ORIGIN.as_str(), SITE].iter().any(|name| headers.contains_key(*name))
}

fn header(headers: &HeaderMap, name: impl AsHeaderName) -> Option<&str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

/// A host without port, brackets and the root's dot, in lower case.
fn name_of(host: &str) -> String {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => host.rsplit_once(':').map_or(host, |(name, _)| name),
    };
    name.trim_end_matches('.').to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a page of somebody else reads the tree through the browser of an operator.
    #[test]
    fn rebound_names_are_recognised() {
        let check = |configured: &[&str], host: &str, expected| {
            let configured: Vec<String> = configured.iter().map(|name| (*name).to_owned()).collect();
            let hosts = AllowedHosts::new(&configured, &["Zk1.corp".to_owned()]);
            let headers = HeaderMap::from_iter([(HOST, host.parse().expect("a header"))]);
            assert_eq!(hosts.is_rebound(&headers), expected, "{configured:?} {host}");
        };
        for host in ["localhost:8080", "127.0.0.1:8080", "[::1]:8080", "10.1.2.3", "zk1.CORP.:80"] {
            check(&[], host, false);
        }
        for host in
            ["other.example:8080", "127.0.0.1.other.example:80", "zk1.corp.other.example", "notlocalhost"]
        {
            check(&[], host, true);
            check(&["*.corp"], host, true);
            check(&["*"], host, false);
        }
    }
}
