//! A realm of Kerberos for one test: MIT's KDC (Debian's `krb5-kdc`) on loopback, with all its files in a directory of its own.

use super::{Process, await_ok, script, server::free_port, tools};
use std::{
    fs,
    net::TcpStream,
    path::PathBuf,
    process::{Command, Stdio},
};
use tempfile::TempDir;

pub const REALM: &str = "ZK.TEST";

pub struct Kdc {
    process: Option<Process>,
    home: TempDir,
}

impl Kdc {
    /// With these principals, such as `alice` and `zookeeper/localhost`, each in a keytab of its own.
    pub fn start(principals: &[&str]) -> Self {
        let mut kdc = Self { home: super::directory(), process: None };
        let (home, port) = (kdc.home.path().display().to_string(), free_port());
        let modules =
            tools::path(&format!("root/usr/lib/{}-linux-gnu/krb5/plugins/kdb", std::env::consts::ARCH));
        let modules = modules.display();
        let config = format!(
            "[libdefaults]\ndefault_realm = {REALM}\nudp_preference_limit = 1\nrdns = false\n\
             dns_lookup_kdc = false\ndns_lookup_realm = false\ndns_canonicalize_hostname = false\n\
             qualify_shortname = \"\"\ndefault_rcache_name = file2:{home}/replays\n\
             [realms]\n{REALM} = {{\nkdc = 127.0.0.1:{port}\nkdc_listen = \"\"\nkdc_tcp_listen = 127.0.0.1:{port}\n\
             database_name = {home}/principals\nkey_stash_file = {home}/stash\n}}\n\
             [dbmodules]\ndb_module_dir = {modules}\n[logging]\ndefault = FILE:{home}/log\n"
        );
        fs::write(kdc.config(), config).expect("a file");
        script::transcript(kdc.tool("kdb5_util").args(["create", "-s", "-P", "master"]));
        for principal in principals {
            script::transcript(kdc.tool("kadmin.local").args(["addprinc", "-nokey", principal]));
            kdc.renew_key(principal);
        }
        kdc.process = Some(Process::spawn(kdc.tool("krb5kdc").arg("-n").stderr(Stdio::null())));
        let log = |_| fs::read_to_string(format!("{home}/log"));
        await_ok("the KDC listens", || TcpStream::connect(("127.0.0.1", port)).map_err(log));
        kdc
    }

    /// Gives a principal a new key, and adds that to its keytab.
    pub fn renew_key(&self, principal: &str) {
        script::transcript(
            self.tool("kadmin.local").args(["ktadd", "-k"]).arg(self.keytab(principal)).arg(principal),
        );
    }

    /// Its `krb5.conf`, for `KRB5_CONFIG`.
    pub fn config(&self) -> PathBuf {
        self.home.path().join("krb5.conf")
    }

    /// The same for Java and for zkfast.
    pub fn java_flag(&self) -> String {
        format!("-Djava.security.krb5.conf={}", self.config().display())
    }

    pub fn keytab(&self, principal: &str) -> PathBuf {
        self.home.path().join(principal.replace('/', "_") + ".keytab")
    }

    /// A section of a JAAS file that logs in as `principal`.
    pub fn section(&self, name: &str, principal: &str) -> String {
        format!(
            "{name} {{\n  com.sun.security.auth.module.Krb5LoginModule required\n  useKeyTab=true\n  keyTab=\"{}\"\n  \
             storeKey=true\n  useTicketCache=false\n  principal=\"{principal}@{REALM}\";\n}};\n",
            self.keytab(principal).display()
        )
    }

    fn tool(&self, name: &str) -> Command {
        let mut command = tools::command(name);
        command.env("KRB5_CONFIG", self.config()).env("KRB5_KDC_PROFILE", self.config());
        command
    }
}
