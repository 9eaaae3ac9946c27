//! Who a client is: SASL logins by password and by Kerberos, the libraries that people use on a secured server, and `zkfast secure`.

mod kerberos;
mod libraries;
mod passwords;
mod secure;
mod start;
mod strangers;

use std::{fs, path::Path};
use support::{Kind, Server, Settings};

const USERS: &str = "Server {\n  org.apache.zookeeper.server.auth.DigestLoginModule required\n  \
                     user_alice=\"alice-secret\"\n  user_bob=\"bob-secret\"\n  user_root=\"root-secret\"\n  \
                     user_super=\"old-secret\";\n};\n";

/// For a server with this JAAS file, the scheme `sasl`, and further lines.
fn settings(home: &Path, jaas: impl AsRef<[u8]>, lines: &[&str]) -> Settings {
    let file = home.join("jaas.conf");
    fs::write(&file, jaas).expect("a file");
    let provider = "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
    Settings {
        lines: [provider].iter().chain(lines).map(|line| (*line).to_owned()).collect(),
        java_flags: vec![format!("-Djava.security.auth.login.config={}", file.display())],
        ..Settings::default()
    }
}

fn start(home: &Path, lines: &[&str]) -> Server {
    Server::start(Kind::under_test(), home, &settings(home, USERS, lines))
}
