//! The file `zkfast.login` in `dataDir`. It has the AdminServer's address, and a password that grants an
//! administrator's rights there.
//!
//! The server writes a new password at each start. Only its own user can read the file, and that user can
//! read the data anyway. The lines are HTTP headers, so `curl -H @FILE` logs in. Bitcoin Core's `.cookie` is
//! the model.

use crate::launch::address::reachable;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use std::{
    ffi::OsString,
    fs::{self, File},
    io::{self, Write},
    net::{IpAddr, SocketAddr},
    os::unix::{ffi::OsStringExt, fs::OpenOptionsExt},
    path::{Path, PathBuf},
};
use zkfast_config::read_small_file;
use zkfast_wire::Id;

pub(crate) const NAME: &str = "zkfast.login";

/// The scheme in `Authorization`. No client port knows it.
pub const SCHEME: &str = "local";

/// The header in which an AdminServer names its `dataDir` to a caller on its own host.
pub const DIRECTORY_HEADER: &str = "zkfast-data-dir";

/// The contents of the file.
pub struct LocalLogin {
    /// The address that the AdminServer is bound to.
    pub address: SocketAddr,
    /// Whether it speaks only TLS.
    pub is_secure: bool,
    /// Safe in a header and in a URL.
    pub password: String,
}

impl LocalLogin {
    /// Replaces the file in `data_dir`.
    pub fn write(&self, data_dir: &Path) -> io::Result<()> {
        // An existing file may have another mode or owner, or be a link.
        Self::remove(data_dir);
        let text = format!(
            "Authorization: {}\nZkfast-Admin-Server: {}://{}\n",
            self.authorization(),
            self.scheme(),
            self.address
        );
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(data_dir.join(NAME))?;
        file.write_all(text.as_bytes())
    }

    /// Removes the file of an earlier start. A failure is harmless, because the old password is invalid.
    pub fn remove(data_dir: &Path) {
        let _ = fs::remove_file(data_dir.join(NAME));
    }

    /// `None` if there is no such file, or this user may not read it.
    pub fn read(data_dir: &Path) -> Option<Self> {
        let text = String::from_utf8(read_small_file(&data_dir.join(NAME)).ok()?).ok()?;
        let words: Vec<&str> = text.split_whitespace().collect();
        let ["Authorization:", SCHEME, password, "Zkfast-Admin-Server:", url] = words[..] else {
            return None;
        };
        let (scheme, address) = url.split_once("://")?;
        Some(Self { address: address.parse().ok()?, is_secure: scheme == "https", password: password.into() })
    }

    pub fn authorization(&self) -> String {
        format!("{SCHEME} {}", self.password)
    }

    /// Whether a connection from `source` to `target` ends at this AdminServer. No other program may get the
    /// password, not even one that listens on the same port of another address.
    pub fn is_for(&self, source: IpAddr, target: SocketAddr) -> bool {
        let (bound, ip) = (self.address.ip().to_canonical(), target.ip().to_canonical());
        let is_covered = bound == ip || bound.is_unspecified() && (bound.is_ipv6() || ip.is_ipv4());
        is_same_host(source, ip) && is_covered && target.port() == self.address.port()
    }

    /// The AdminServer's URL on this host, without a path.
    pub fn url(&self) -> String {
        format!("{}://{}", self.scheme(), reachable(self.address))
    }

    /// A line for a terminal, never for a log. Browsers do not send the fragment of a URL.
    pub fn console_line(&self) -> String {
        format!("Web console with the administrator's login: {}/#login={}", self.url(), self.password)
    }

    const fn scheme(&self) -> &'static str {
        if self.is_secure { "https" } else { "http" }
    }
}

/// The identities of a caller who has this password. The audit log shows the second one.
pub fn identities() -> Vec<Id<'static>> {
    vec![Id::new("super", ""), Id::new(SCHEME, NAME)]
}

/// Whether both ends of a TCP connection are on one host.
pub fn is_same_host(own: IpAddr, other: IpAddr) -> bool {
    let (own, other) = (own.to_canonical(), other.to_canonical());
    own == other || other.is_loopback()
}

/// The value of [`DIRECTORY_HEADER`]. A path may have any bytes.
pub fn encode_directory(data_dir: &Path) -> String {
    URL_SAFE_NO_PAD.encode(data_dir.as_os_str().as_encoded_bytes())
}

/// The inverse of [`encode_directory`].
pub fn decode_directory(value: &[u8]) -> Option<PathBuf> {
    Some(OsString::from_vec(URL_SAFE_NO_PAD.decode(value).ok()?).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: another user's program, or another host, gets the password.
    #[test]
    fn password_goes_only_to_the_bound_address_on_this_host() {
        for (bound, source, target, expected) in [
            ("127.0.0.1:8080", "127.0.0.1", "127.0.0.1:8080", true),
            ("127.0.0.1:8080", "127.0.0.1", "127.0.0.1:8081", false),
            ("127.0.0.1:8080", "127.0.0.1", "127.0.0.2:8080", false),
            ("0.0.0.0:8080", "10.0.0.1", "10.0.0.1:8080", true),
            ("0.0.0.0:8080", "10.0.0.1", "10.0.0.2:8080", false),
            ("0.0.0.0:8080", "::1", "[::1]:8080", false),
            ("[::]:8080", "127.0.0.1", "127.0.0.1:8080", true),
            ("10.0.0.2:8080", "10.0.0.1", "10.0.0.2:8080", false),
        ] {
            let address = bound.parse().expect("an address");
            let login = LocalLogin { address, is_secure: false, password: String::new() };
            let is_for = login.is_for(source.parse().expect("an IP"), target.parse().expect("an address"));
            assert_eq!(is_for, expected, "{bound} from {source} to {target}");
        }
    }
}
