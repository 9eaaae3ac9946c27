//! `check` on a host of the last release reports each break of docs/reference/changes.md that the
//! configuration or the data shows.

use super::{golden::golden, releases::unpack};
use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::Path,
};
use support::{Kind, Server, Settings, client, script, server::free_port};
use zkfast_wire::{Acl, Id, OpCode, Perms};

const RELEASE: &str = "zkfast-a87425f";

/// An address for documentation (RFC 5737). It is not a loopback address, and `check` cannot bind it.
const REMOTE_ADMIN: &str = "admin.serverAddress=192.0.2.1";
const REMOTE_CLIENTS: &str = "clientPortAddress=192.0.2.1";
const SUPER_USER: &str = "DigestAuthenticationProvider.superDigest=super:c2VjcmV0";
const ALL_WORDS: &str = "4lw.commands.whitelist=*";
const ANY_HOST: &str = "admin.allowedHosts=*";

/// The topics whose findings depend on the test's machine, or on the addresses above.
const OF_THE_MACHINE: [&str; 8] =
    ["ports", "peer down", "CPU", "memory", "open files", "fsync", "free space", "durability"];

/// The directory of a case, with `zoo.cfg` and `data`.
struct Host<'a>(&'a Path);

/// Lines for `zoo.cfg`, a change to the files, and all findings that are not ok. A finding is its severity,
/// and words of its message or fix.
type Case = (&'static [&'static str], fn(&Host<'_>), &'static [(&'static str, &'static str)]);

#[rustfmt::skip]
const STANDALONE: &[Case] = &[
    (&[], |_| {}, &[]),
    // The AdminServer. Each setting that a fix names ends its finding.
    (&[REMOTE_ADMIN, REMOTE_CLIENTS], |_| {},
        &[("unknown", "need the local login"), ("unknown", "cons, crst, dump,"), ("unknown", "admin.allowedHosts")]),
    (&[REMOTE_ADMIN, REMOTE_CLIENTS, SUPER_USER, ALL_WORDS, ANY_HOST], |_| {}, &[]),
    (&[REMOTE_ADMIN, REMOTE_CLIENTS, SUPER_USER, "4lw.commands.whitelist=cons,crst,dump", ANY_HOST], |_| {},
        &[("unknown", "its commands srst, stmk, wchc, wchp need")]),
    (&[REMOTE_ADMIN, SUPER_USER, ALL_WORDS, ANY_HOST], |_| {}, &[("unknown", "no znodes in the console")]),
    (&[REMOTE_ADMIN, REMOTE_CLIENTS, ALL_WORDS, ANY_HOST, "skipACL=yes"], |_| {},
        &[("warning", "administrator through skipACL")]),
    (&["admin.needClientAuth=true"], |_| {},
        &[("warning", "protects nothing"), ("unknown", "a trusted certificate alone")]),
    (&[], restrict_root, &[("unknown", "set admin.trustRootAcl=true")]),
    (&[REMOTE_ADMIN, REMOTE_CLIENTS, ALL_WORDS, ANY_HOST], restrict_root,
        &[("warning", "set admin.trustRootAcl=true")]),
    (&[REMOTE_ADMIN, REMOTE_CLIENTS, ALL_WORDS, ANY_HOST, "admin.trustRootAcl=true"], restrict_root, &[]),
    (&[REMOTE_ADMIN, "skipACL=yes", "admin.enableServer=false"], |_| {}, &[]),
    // Other settings.
    (&["flushDelay=5"], |_| {}, &[("unknown", "remove flushDelay")]),
    (&["flushDelay=0"], |_| {}, &[]),
    (&[], |host| host.flags("-Dzookeeper.flushDelay=5"), &[("unknown", "remove flushDelay")]),
    (&["sessionRequireClientSASLAuth=yes"], |_| {}, &[("error", "sessionRequireClientSASLAuth=true")]),
    (&[], |host| host.flags("-Dzookeeper.enforce.auth.enable=true"), &[("error", "enforce.auth.enabled=true")]),
    (&["admin.enableServer=no"], |_| {}, &[("warning", "admin.enableServer")]),
    (&["4lw.commands.whitelist=mntr,cons # monitoring"], |_| {}, &[("warning", "4lw.commands.whitelist")]),
    (&[], break_jaas_file, &[("error", "jaas.conf")]),
    (&[], save_as_utf_16, &[("error", "UTF-8")]),
    // The files. The last release left `version-2` open to all users.
    (&[], |host| host.chmod(0o755), &[("unknown", "add that user to group")]),
    (&[], |host| host.shell("mkdir data/version-2/before-repair-1"), &[("unknown", "never purged")]),
    (&[], |host| host.shell("rm data/version-2/log.* data/version-2/snapshot.*"), &[("error", "snapshots and logs are missing")]),
    (&[], |host| host.shell("truncate -s 1000 data/version-2/log.f3"), &[("error", "log.f3")]),
];

#[rustfmt::skip]
const MEMBER: &[Case] = &[
    (&[], |_| {}, &[]),
    // With the time from the archive, the directory would count as a copy.
    (&[], |host| host.shell("sed -i /^server/d zoo.cfg; touch data/version-2/acceptedEpoch"),
        &[("error", "configured as standalone")]),
    (&[], |host| host.shell("echo damaged > data/version-2/committedZxid"), &[("warning", "committedZxid")]),
    (&[], |host| host.shell("sed -i '/^server.2/s/$/;2181/' zoo.cfg"), &[("unknown", "use only server 2")]),
];

impl Host<'_> {
    fn shell(&self, script: &str) {
        script::transcript(support::tools::command("/bin/sh").args(["-c", script]).current_dir(self.0));
    }

    fn flags(&self, flags: &str) {
        fs::write(self.0.join("java.env"), format!("SERVER_JVMFLAGS='{flags}'\n")).expect("a file");
    }

    fn chmod(&self, mode: u32) {
        fs::set_permissions(self.0.join("data/version-2"), Permissions::from_mode(mode)).expect("a mode");
    }

    /// The severity and the text of each finding, except those of [`OF_THE_MACHINE`].
    fn findings(&self) -> Vec<(String, String)> {
        let report = script::run(support::zkfast(&["check", "--json"]).arg(self.0.join("zoo.cfg"))).json();
        let findings = report["findings"].as_array().expect("findings").iter().filter_map(|finding| {
            let [severity, topic, message, fix] =
                ["severity", "topic", "message", "cure"].map(|name| finding[name].as_str().expect(name));
            (!OF_THE_MACHINE.contains(&topic)).then(|| (severity.to_owned(), format!("{message}. {fix}")))
        });
        findings.collect()
    }
}

fn restrict_root(host: &Host<'_>) {
    let server = Server::start(Kind::Zkfast, host.0, &Settings::with(&["extendedTypesEnabled=true"]));
    let acl = [Acl { perms: Perms::ALL, id: Id::new("ip", "10.0.0.7") }];
    server.client(10_000).call(OpCode::SetAcl, &client::set_acl("/", &acl, -1)).expect("a write");
    server.kill();
}

fn break_jaas_file(host: &Host<'_>) {
    let path = host.0.join("jaas.conf");
    fs::write(&path, "Server {").expect("a file");
    host.flags(&format!("-Djava.security.auth.login.config={}", path.display()));
}

fn save_as_utf_16(host: &Host<'_>) {
    let path = host.0.join("zoo.cfg");
    let text = fs::read_to_string(&path).expect("a file");
    fs::write(path, Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes))).expect("a file");
}

/// Danger: an upgrade stops a server, a backup job or a script, and `check` has passed the host in silence.
/// Or `check` complains of a default configuration.
#[test]
fn check_reports_the_breaks_since_the_last_release() {
    let server = |id| format!("server.{id}=127.0.0.1:{}:{}\n", free_port(), free_port());
    let members = format!("initLimit=5\nsyncLimit=2\n{}", String::from_iter((1..=3).map(server)));
    let [client_port, admin_port] = [free_port(), free_port()];
    let mut failures = Vec::new();
    for (archive, members, cases) in [("standalone", "", STANDALONE), ("member", &*members, MEMBER)] {
        for (index, (lines, change, expected)) in cases.iter().enumerate() {
            let home = support::directory();
            let host = Host(home.path());
            unpack(&golden(RELEASE).join(format!("{archive}-killed.tar.gz")), host.0);
            host.chmod(0o750);
            let local = if lines.contains(&REMOTE_CLIENTS) { "" } else { "clientPortAddress=127.0.0.1\n" };
            let config = format!(
                "dataDir={}/data\nclientPort={client_port}\nadmin.serverPort={admin_port}\n\
                 extendedTypesEnabled=true\n{local}{members}{}\n",
                host.0.display(),
                lines.join("\n")
            );
            fs::write(host.0.join("zoo.cfg"), config).expect("a file");
            change(&host);

            let mut findings = host.findings();
            // The default is stated for each configuration that can be read. On a tmpfs it is not ok.
            let states_default =
                findings.extract_if(.., |(_, text)| text.contains("expireClientsAhead")).count();
            findings.retain(|(severity, _)| severity != "ok");
            let is_found = |(severity, words): &(&str, &str)| {
                findings.iter().any(|found| found.0 == *severity && found.1.contains(words))
            };
            let is_refused = expected.iter().any(|(severity, _)| *severity == "error");
            if findings.len() != expected.len()
                || !expected.iter().all(is_found)
                || states_default == 0 && !is_refused
            {
                failures.push(format!(
                    "{archive} {index}, {lines:?}: expected {expected:?}, found {findings:#?}"
                ));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
