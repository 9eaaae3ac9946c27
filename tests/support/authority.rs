//! Who makes certificates: OpenSSL, as operators call it.

use crate::script;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// Extensions of a server's certificate.
pub const SERVER: &str = "subjectAltName=DNS:localhost,IP:127.0.0.1\n";
/// Those of a client's.
pub const CLIENT: &str = "extendedKeyUsage=clientAuth\n";

/// An authority, with a directory for all that it makes. `ca.pem` is its own certificate.
pub struct Authority {
    home: PathBuf,
}

/// Runs a command that is written as in a shell, without quotes: words between spaces.
pub fn run(home: &Path, command: &str, last: &[&str]) -> String {
    let mut words = command.split_whitespace();
    let mut command = Command::new(words.next().expect("a program"));
    if command.get_program() == "keytool" {
        command.args(script::JVM_FLAGS.map(|flag| format!("-J{flag}")));
    }
    script::transcript(command.args(words).args(last).current_dir(home))
}

impl Authority {
    pub fn new(home: &Path) -> Self {
        Self::named(home, "ca")
    }

    /// With a certificate `NAME.pem` of its own.
    pub fn named(home: &Path, name: &str) -> Self {
        let authority = Self { home: home.to_owned() };
        let key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30";
        run(
            home,
            &format!("openssl req -x509 {key} -keyout {name}.key -out {name}.pem"),
            &["-subj", "/CN=Authority"],
        );
        authority
    }

    /// A file that it made.
    pub fn path(&self, name: &str) -> PathBuf {
        self.home.join(name)
    }

    /// Makes `NAME.pem` with a key and its certificate for `subject`, in OpenSSL's form. Without `extensions` it has version 1.
    pub fn issue(&self, name: &str, subject: &str, extensions: &str) {
        self.issue_as("ca", name, subject, extensions);
    }

    /// The same by whoever has the key `ISSUER.key`.
    pub fn issue_as(&self, issuer: &str, name: &str, subject: &str, extensions: &str) {
        let new = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -utf8 -multivalue-rdn";
        run(
            &self.home,
            &format!("openssl req -new {new} -keyout {name}.key -out {name}.csr"),
            &["-subj", subject],
        );
        let mut sign = format!(
            "openssl x509 -req -in {name}.csr -CA {issuer}.pem -CAkey {issuer}.key -CAcreateserial -days 30 -out {name}.crt"
        );
        if !extensions.is_empty() {
            fs::write(self.path("extensions"), extensions).expect("a file");
            sign += " -extfile extensions";
        }
        run(&self.home, &sign, &[]);
        self.join(name);
    }

    /// Makes `ISSUER.crl`, in which the certificates of `names` are revoked. `dates` are options of OpenSSL.
    pub fn revoke(&self, issuer: &str, names: &[&str], dates: &str) {
        let config = "[ca]\ndefault_ca=own\n[own]\ndatabase=index\ncrlnumber=number\ndefault_md=sha256\n";
        for (name, text) in [("ca.cnf", config), ("index", ""), ("number", "01\n")] {
            fs::write(self.path(name), text).expect("a file");
        }
        let command = format!("openssl ca -config ca.cnf -cert {issuer}.pem -keyfile {issuer}.key");
        for name in names {
            run(&self.home, &format!("{command} -revoke {name}.crt"), &[]);
        }
        run(&self.home, &format!("{command} -gencrl {dates} -out {issuer}.crl"), &[]);
    }

    /// Puts `NAME.key` and `NAME.crt` into one file, which takes the place of the one before at once.
    pub fn join(&self, name: &str) {
        let read =
            |end: &str| fs::read_to_string(self.path(&format!("{name}.{end}"))).expect("a file of OpenSSL");
        let next = self.path("next");
        fs::write(&next, read("key") + &read("crt")).expect("a file");
        fs::rename(next, self.path(&format!("{name}.pem"))).expect("a place for it");
    }
}
