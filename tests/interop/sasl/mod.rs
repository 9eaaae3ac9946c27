//! Who a client is: SASL logins by password and by Kerberos, the libraries that people use on a secured server, and `zkfast secure`.

mod kerberos;
mod libraries;
mod passwords;
mod reload;
mod secure;
mod start;
mod strangers;

use std::path::Path;
use support::{Kind, Server, Settings};

const USERS: &str = "Server {\n  org.apache.zookeeper.server.auth.DigestLoginModule required\n  \
                     user_alice=\"alice-secret\"\n  user_bob=\"bob-secret\"\n  user_root=\"root-secret\"\n  \
                     user_super=\"old-secret\";\n};\n";

fn start(home: &Path, lines: &[&str]) -> Server {
    Server::start(Kind::under_test(), home, &Settings::with_sasl(home, USERS, lines))
}
