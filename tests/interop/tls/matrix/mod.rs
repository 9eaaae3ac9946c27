//! Keys, certificates and stores as people have them, given to Java's TLS stack and to zkfast: both must decide alike, or
//! docs/reference/differences.md says why not.
//!
//! A short run takes all cases that must be refused, and a sample of the stores and of the others, most with one version of TLS and in one
//! role. `ZKFAST_TLS_MATRIX=all` takes all in every way; any other value takes the cases that have it in their name.

mod cases;

use cases::{Case, Verdict};
use std::{
    fs, io,
    net::TcpListener,
    path::{Path, PathBuf},
    process::Command,
    time::Instant,
};
use support::{DEADLINE, Piped, dice::Dice, script};
use zkfast_config::{Config, JavaFlags};
use zkfast_tls::{Credentials, SharedStream};

/// A short run takes every n-th case. Shapes, formats and key types repeat after 6, 7 and 5 cases, so this step meets them all.
const STEP: usize = 19;
/// The same for the stores.
const STORE_STEP: usize = 4;

/// `Peer.java`, running.
struct Java {
    peer: Piped,
    log: PathBuf,
}

impl Java {
    fn start(home: &Path) -> Self {
        script::compile(&script::test_file("interop/tls/matrix/Peer.java"), home);
        let log = home.join("java.log");
        let mut java = support::tools::command("java");
        java.arg("--add-exports=java.base/sun.security.tools.keytool=ALL-UNNAMED")
            // Without its optimizing compiler Java takes several times as long for a handshake.
            .args(script::java("Peer", home).get_args().filter(|word| *word != "-XX:TieredStopAtLevel=1"))
            .stderr(fs::File::create(&log).expect("a log"));
        Self { peer: Piped::start(&mut java), log }
    }

    fn answer(&mut self) -> Result<(), String> {
        let line = self.peer.line();
        assert!(!line.is_empty(), "Java has ended: {}", fs::read_to_string(&self.log).unwrap_or_default());
        if line == "ok" { Ok(()) } else { Err(line.trim_end().to_owned()) }
    }

    /// Runs a script in `directory`. Lines for keytool run in this JVM: they have no quotes, and their files begin with `./`.
    fn run(&mut self, directory: &Path, script: &str) {
        fs::create_dir_all(directory).expect("a directory");
        let lines: Vec<&str> = script.lines().map(str::trim).collect();
        let is_keytool = |line: &str| line.starts_with("keytool ");
        for lines in lines.chunk_by(|one, other| !is_keytool(one) && !is_keytool(other)) {
            if is_keytool(lines[0]) {
                let line = format!("{} -noprompt -storepass secret1", lines[0]).replace(' ', "\t");
                self.peer.send(&line.replace("./", &format!("{}/", directory.display())));
                self.answer().expect(lines[0]);
            } else {
                let text = format!("{}\n{}", include_str!("tools.sh"), lines.join("\n"));
                script::transcript(Command::new("sh").args(["-c", &text]).current_dir(directory));
            }
        }
    }

    /// Makes the stores of a case. Where its script makes none, OpenSSL puts its chain into PKCS12, and its root is trusted.
    fn make(&mut self, directory: &Path, script: &str) -> End {
        self.run(directory, script);
        let find = |names: &[(&str, &'static str)]| {
            names
                .iter()
                .map(|(name, password)| (directory.join(name), *password))
                .find(|(path, _)| path.exists())
        };
        let keys = [
            ("key.p12", "secret1"),
            ("key.jks", "secret1"),
            ("sealed.pem", "secret1"),
            ("key.pem", ""),
            ("open.p12", ""),
        ];
        let trust = [("trust.p12", "secret1"), ("trust.jks", "secret1"), ("trust.pem", "")];
        if find(&keys).is_none() {
            self.run(directory, "p12 key.p12");
        }
        if find(&trust).is_none() {
            fs::copy(directory.join("root.crt"), directory.join("trust.pem")).expect("a root");
        }
        End { keys: find(&keys).expect("a key store"), trust: find(&trust).expect("a trust store") }
    }
}

/// The stores of one end of a connection, with their passwords.
struct End {
    keys: (PathBuf, &'static str),
    trust: (PathBuf, &'static str),
}

impl End {
    fn words(&self) -> String {
        format!("{}\t{}\t{}\t{}", self.keys.0.display(), self.keys.1, self.trust.0.display(), self.trust.1)
    }

    fn load(&self) -> Result<Credentials, String> {
        // Java's end verifies no host name either.
        let mut text = "dataDir=/d\nsecureClientPort=2281\nssl.hostnameVerification=false\n".to_owned();
        for (name, (path, password)) in [("keyStore", &self.keys), ("trustStore", &self.trust)] {
            text += &format!("ssl.{name}.location={}\nssl.{name}.password={password}\n", path.display());
        }
        let cfg = Config::parse(None, text.as_bytes(), &JavaFlags::default(), None).expect("a configuration");
        Credentials::load(&cfg.tls.keys).map_err(|error| error.to_string())
    }
}

/// A handshake between Java in `role` and zkfast. The error is zkfast's.
fn shake(
    java: &mut Java,
    role: &str,
    version: &str,
    its: &End,
    own: &Result<Credentials, String>,
) -> Result<(), String> {
    let own = own.as_ref()?;
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    java.peer.send(&format!(
        "{role}\t{version}\t{}\t{}",
        listener.local_addr().expect("its number").port(),
        its.words()
    ));
    let socket = listener.accept().expect("Java connects").0;
    socket.set_nonblocking(true).and_then(|()| socket.set_nodelay(true)).expect("options");
    let (stream, deadline) = (SharedStream::new(socket), Instant::now() + DEADLINE);
    let shaken =
        if role == "client" { stream.accept_tls(own, deadline) } else { stream.call_tls(own, &[], deadline) };
    let outcome = shaken.and_then(|early| {
        if early.is_empty() && stream.read_by(&mut vec![0; SharedStream::READ_BYTES_MIN], deadline)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        stream.write_by(&[1], deadline)
    });
    let _ = stream.socket().shutdown(std::net::Shutdown::Write);
    let its = java.answer();
    outcome.map_err(|error| error.to_string()).and(its)
}

/// Whether a text has a name or a struct as `{:?}` prints them.
fn has_debug_text(text: &str) -> bool {
    let is_variant = |word: &str| {
        word.starts_with(char::is_uppercase)
            && word
                .as_bytes()
                .windows(2)
                .any(|pair| pair[0].is_ascii_lowercase() && pair[1].is_ascii_uppercase())
    };
    let mut words = text
        .split_whitespace()
        .filter(|word| !word.contains('/'))
        .flat_map(|word| word.split(|char: char| !char.is_alphanumeric()));
    text.contains('{') || words.any(|word| is_variant(word) && word != "OpenSSL")
}

/// The case's certificate is shown in each of the `ways`, a version and a role: by Java to Java, by Java to zkfast, and by zkfast to Java. The
/// other end shows a plain certificate, `usual`. What is wrong, if anything is.
///
/// A short run leaves out what a refusal by both makes needless: the other role, and zkfast showing the certificate.
fn compare(java: &mut Java, case: &Case, made: &End, usual: &End, ways: &[(&str, &str)]) -> Option<String> {
    let short_refusal = match case.verdict {
        Verdict::Refused(words) if wanted().is_none() => Some(words),
        _ => None,
    };
    let shows = End { keys: made.keys.clone(), trust: usual.trust.clone() };
    let verifies = End { keys: usual.keys.clone(), trust: made.trust.clone() };
    let (showing, verifying) = (shows.load(), verifies.load());
    let (mut java_refuses, mut differs, mut refusals, mut table) =
        (false, false, String::new(), String::new());
    for (version, role) in ways {
        let (other, ends) =
            if *role == "client" { ("server", [&shows, &verifies]) } else { ("client", [&verifies, &shows]) };
        java.peer.send(&format!("both\t{version}\t{}\t{}", ends[0].words(), ends[1].words()));
        let expected = java.answer();
        let mut seen = vec![shake(java, role, version, &shows, &verifying)];
        if short_refusal.is_none() {
            seen.push(shake(java, other, version, &verifies, &showing));
        }
        java_refuses |= expected.is_err();
        differs |= seen.iter().any(|seen| seen.is_ok() != expected.is_ok());
        refusals.extend(seen.iter().filter_map(|seen| seen.as_ref().err()).map(|error| format!("{error}\n")));
        table +=
            &format!("  {version} {role}: Java {expected:?}\n    zkfast verifies, and shows: {seen:?}\n");
        if java_refuses && short_refusal.is_some_and(|words| refusals.contains(words)) {
            break;
        }
    }
    let differences =
        fs::read_to_string(script::test_file("../docs/reference/differences.md")).expect("the page");
    let is_right = match case.verdict {
        Verdict::Accepted => !java_refuses && !differs,
        Verdict::Refused(words) => java_refuses && !differs && refusals.contains(words),
        Verdict::Differs { page, log } => differs && differences.contains(page) && refusals.contains(log),
    };
    (!is_right || has_debug_text(&refusals))
        .then(|| format!("{}: expected {:?}\n{table}", case.name, case.verdict))
}

/// Which cases a long run takes.
fn wanted() -> Option<String> {
    std::env::var("ZKFAST_TLS_MATRIX").ok()
}

/// A24, A25, O64. Danger: somebody is let in whom Apache refuses; or stores that work with Apache stop the start or the election.
#[test]
#[ignore = "needs java, openssl"]
fn zkfast_decides_as_java_does() {
    let wanted = wanted();
    let seed = Dice::seed();
    println!("ZKFAST_SEED={seed}");
    let (mut dice, home) = (Dice::new(seed), support::directory());
    let mut cases = Vec::new();
    for (group, step) in [(cases::generated(), STEP), (cases::rules(), STEP), (cases::stores(), STORE_STEP)] {
        let first = dice.below(step);
        cases.extend(group.into_iter().enumerate().filter_map(|(index, case)| {
            (wanted.is_some() || matches!(case.verdict, Verdict::Refused(_)) || index % step == first)
                .then_some(case)
        }));
    }
    cases.retain(|case| wanted.as_ref().is_none_or(|wanted| wanted == "all" || case.name.contains(wanted)));
    let mut java = Java::start(home.path());
    let script = "cert usual usual \"$CA\"; cert leaf usual \"$LEAF\"; chain leaf; cp usual.crt root.crt";
    let usual = java.make(&home.path().join("usual"), script);
    let mut wrong = Vec::new();
    for (index, case) in cases.iter().enumerate() {
        let made = java.make(&home.path().join(index.to_string()), &case.script);
        let all =
            [("TLSv1.2", "client"), ("TLSv1.2", "server"), ("TLSv1.3", "client"), ("TLSv1.3", "server")];
        // A refusal may show in one role alone, and a difference with one version.
        let ways = match case.verdict {
            Verdict::Accepted if wanted.is_none() => &all[dice.below(4)..][..1],
            Verdict::Refused(_) if wanted.is_none() => &all[2 * dice.below(2)..][..2],
            _ => &all[..],
        };
        if let Some(table) = compare(&mut java, case, &made, &usual, ways) {
            println!("{table}");
            wrong.push(&case.name);
        }
    }
    println!("{} cases", cases.len());
    assert!(wrong.is_empty(), "{} of {} cases are wrong", wrong.len(), cases.len());
}
