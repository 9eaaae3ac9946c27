//! Apache gets the keys of the access table as Java flags. Once `zkfast check` is clean, zkfast has them too.
//!
//! Each row needs a JVM, so by default two rows are probed, and one more JVM has all keys at once.
//! `ZKFAST_SCENES=full` probes every row with every kind of flag.

use super::{
    ADMIN, CERTIFICATES, HTTP, LOGINS, MEMBERS, PEER_HOSTS, PEERS, Row, SASL, TLS, start, try_row,
    write_credentials,
};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};
use support::{
    Kind, Ran, Server, Settings, script,
    server::{free_port, write_config},
    tools,
};
use zkfast_config::{
    JvmCommand,
    keys::{self, Way},
};

const COMMAND_LINE: &str = "the command line";
const FILE: &str = "@options";

/// The places from which a JVM takes flags.
const PLACES: [&str; 5] = [COMMAND_LINE, FILE, "JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "_JAVA_OPTIONS"];

const JAAS: &str = "-Djava.security.auth.login.config=jaas";

/// The start of the only secret in the table.
const SECRET: &str = "super:D/";

/// Those of the lines that Apache also takes as flags, by key. The last value of a key counts.
fn flag_settings(lines: &str) -> BTreeMap<&str, &str> {
    let settings = lines.split(' ').filter_map(|line| line.split_once('='));
    // Only zkfast has the keys for CRL files.
    let settings = settings.filter(|(key, _)| !key.ends_with("crl.location"));
    settings.filter(|(key, _)| matches!(keys::in_flag(key), Some((_, Way::Either)))).collect()
}

/// An Apache that has some settings only as flags.
struct Installation<'a> {
    /// The working directory of both servers.
    files: &'a Path,
    config: PathBuf,
    moved: BTreeMap<&'a str, &'a str>,
    /// The settings of a server without any flags.
    plain: Settings,
}

impl<'a> Installation<'a> {
    /// Writes the zoo.cfg of `settings`, without the keys that have `moved`.
    fn new(
        files: &'a Path,
        home: &Path,
        port: u16,
        settings: &Settings,
        moved: BTreeMap<&'a str, &'a str>,
    ) -> Self {
        let config = write_config(home, port, settings);
        let text = fs::read_to_string(&config).expect("zoo.cfg");
        let is_kept = |line: &&str| line.split_once('=').is_some_and(|(key, _)| !moved.contains_key(key));
        fs::write(&config, Vec::from_iter(text.lines().filter(is_kept)).join("\n")).expect("zoo.cfg");
        let plain = Settings { keeps_config: true, java_flags: Vec::new(), ..settings.clone() };
        Self { files, config, moved, plain }
    }

    /// Apache's settings. The `others` and the moved keys go to each of `places` in turn.
    fn apache(&self, others: &[&str], places: &[&str]) -> Settings {
        let moved = self.moved.iter().map(|(key, value)| format!("-Dzookeeper.{key}={value}"));
        let mut by_place = BTreeMap::<&str, Vec<String>>::new();
        for (flag, place) in
            others.iter().map(|flag| (*flag).to_owned()).chain(moved).zip(places.iter().cycle())
        {
            by_place.entry(*place).or_default().push(flag);
        }
        let mut settings = self.plain.clone();
        for (place, flags) in by_place {
            match place {
                COMMAND_LINE => settings.java_flags.extend(flags),
                FILE => {
                    fs::write(self.files.join(&FILE[1..]), flags.join("\n")).expect("a file");
                    settings.java_flags.push(FILE.to_owned());
                }
                variable => settings.launcher.push(format!("{variable}={}", flags.join(" "))),
            }
        }
        settings
    }

    fn check(&self) -> Ran {
        let mut check = support::zkfast(&["check", "--all", "--json"]);
        let ran = script::run(check.arg(&self.config).current_dir(self.files));
        assert!(!ran.text().contains(SECRET), "{ran:?}");
        ran
    }

    /// Follows the fix of each error of the comparison until none is left, and returns the last report.
    fn follow_check(&self) -> Ran {
        // A fix can change the default of another key.
        for _ in 0..4 {
            let ran = self.check();
            let cures = findings(&ran, "error", "cure");
            if cures.is_empty() {
                assert!(findings(&ran, "ok", "message").concat().contains("compared with Apache"), "{ran:?}");
                return ran;
            }
            for cure in cures {
                // The operator copies a secret by hand.
                match self.moved.iter().find(|(key, _)| cure.contains(&format!("the line {key}=VALUE"))) {
                    Some((key, value)) => {
                        let text = fs::read_to_string(&self.config).expect("zoo.cfg");
                        fs::write(&self.config, format!("{text}\n{key}={value}\n")).expect("zoo.cfg");
                    }
                    None => drop(script::follow_advice(&cure).ok()),
                }
            }
        }
        panic!("the fixes do not help: {:?}", self.check())
    }
}

/// One field of each finding of the comparison that has this severity.
fn findings(ran: &Ran, severity: &str, field: &str) -> Vec<String> {
    let report = ran.json();
    let all = report["findings"].as_array().expect("findings").iter();
    all.filter(|found| found["topic"] == "switch" && found["severity"] == severity)
        .map(|found| found[field].as_str().expect("a text").to_owned())
        .collect()
}

/// Probes the zkfast that has replaced an Apache, for each row and each place of its flags.
fn try_switches(rows: &[(&str, Row)], places: &[&str]) {
    let directory = support::directory();
    let (files, mut wrong) = (directory.path(), Vec::new());
    write_credentials(files);
    for &(common, row) in rows {
        // In FIPS mode, Apache refuses the passwords of the JAAS file.
        let has_logins = [common, row[0]].iter().any(|lines| lines.contains("fips-mode=false"));
        let others: &[&str] = if has_logins { &[JAAS] } else { &[] };
        for &place in places {
            let failures = try_row(files, common, row, |home, port, settings| {
                let installation = Installation::new(files, home, port, settings, flag_settings(row[0]));
                let apache = start(Kind::Apache, common, home, port, &installation.apache(others, &[place]));
                let report = installation.follow_check();
                // Some members of the table have a certificate that `check` rightly refuses.
                assert!(common == MEMBERS || report.code == 0, "{report:?}");
                apache.kill();
                start(Kind::Zkfast, common, home, port, &installation.plain)
            });
            wrong.extend(failures.iter().map(|failure| format!("flags in {place}: {failure}")));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// All rows of the `tables` in all places at full size, and otherwise the `sample` on the command line.
fn try_tables(tables: &[(&'static str, &[Row])], sample: (&str, Row)) {
    if !support::is_full_size() {
        return try_switches(&[sample], &[COMMAND_LINE]);
    }
    let rows = tables.iter().flat_map(|(common, rows)| rows.iter().map(move |row| (*common, *row)));
    try_switches(&Vec::from_iter(rows), &PLACES);
}

/// Danger: a unit file gave Apache `enforce.auth.enabled`, and after the switch anybody reads the data.
#[test]
#[ignore = "needs curl, java, openssl"]
fn switch_after_a_clean_check_admits_no_new_client() {
    try_tables(&[(TLS, CERTIFICATES), (SASL, LOGINS), (ADMIN, HTTP)], (SASL, LOGINS[1]));
}

/// The same for a member that has no quorum, and so does not report its version.
#[test]
#[ignore = "needs curl, java, openssl"]
fn switch_after_a_clean_check_admits_no_new_peer() {
    try_tables(&[(MEMBERS, PEER_HOSTS), (MEMBERS, PEERS)], (MEMBERS, PEER_HOSTS[5]));
}

/// Danger: a key or a monitoring port is lost without a word, or `check` passes what it could not read.
#[test]
#[ignore = "needs java, openssl"]
fn check_finds_every_key_and_port_of_the_process() {
    let (directory, home) = (support::directory(), support::directory());
    let (files, port, jmx_port) = (directory.path(), free_port(), free_port());
    write_credentials(files);
    let rows = [CERTIFICATES, LOGINS, HTTP, PEER_HOSTS, PEERS].concat();
    let lines = format!(
        "{SASL} extendedTypesEnabled=true {}",
        Vec::from_iter(rows.iter().map(|row| row[0])).join(" ")
    );
    let launcher = vec!["env".to_owned(), "-C".to_owned(), files.display().to_string()];
    let settings = Settings { launcher, ..Settings::default() };
    let installation = Installation::new(files, home.path(), port, &settings, flag_settings(&lines));
    let mut with_flags = installation.apache(&[JAAS], &PLACES);
    let jmx = format!("port={jmx_port} host=127.0.0.1 authenticate=false ssl=false");
    with_flags.java_flags.extend(jmx.split(' ').map(|key| format!("-Dcom.sun.management.jmxremote.{key}")));
    let _apache = Server::start_at(Kind::Apache, home.path(), port, &with_flags);

    installation.check().expect(1, &["enforce.auth.enabled=true", "extendedTypesEnabled=true"]);
    let closed = format!(":{jmx_port}, but zkfast would not");
    let report = installation.follow_check().expect(0, &["zkfast has no JMX", closed.as_str()]).json();
    let in_effect = report["settings"].as_array().expect("settings");
    for (key, value) in &installation.moved {
        let wanted = if value.starts_with(SECRET) { "***".to_owned() } else { value.to_lowercase() };
        // A path has become absolute.
        let has_value = |setting: &Value| {
            setting["key"] == *key
                && setting["value"].as_str().is_some_and(|text| text.to_lowercase().ends_with(&wanted))
        };
        assert!(in_effect.iter().any(has_value), "{key}: {report:#}");
    }

    // Apache has not read this line, which overrides its flag.
    let text = fs::read_to_string(&installation.config).expect("zoo.cfg");
    fs::write(&installation.config, format!("{text}\nenforce.auth.enabled=false\n")).expect("zoo.cfg");
    installation.check().expect(1, &["Apache has both enforce.auth.enabled=true (-D"]);
    let file = fs::File::open(&installation.config).expect("zoo.cfg");
    file.set_modified(SystemTime::now() - Duration::from_secs(600)).expect("a time before the start");
    installation.check().expect(0, &[]);

    fs::remove_file(files.join(&FILE[1..])).expect("the file of options");
    installation.check().expect(0, &["were not checked: cannot read its option file"]);
}

/// Danger: `check` compares with a value that the JVM has overridden, or has split in another place.
#[test]
#[ignore = "needs java"]
fn flags_are_read_as_the_jvm_reads_them() {
    const ARGUMENT_FILE: &str = r#"# -Dz.comment=1
-Dz.a="one two" -Dz.b='x\ty\\z\q' -Dz.c=a\b -Dz.d=a#b -Dz.lost=1
-Dz.e="first \
     second" -Dz.f="open
-Dz.g="it's#" -Dz.h=a"b c"d #x
-Dz.i="q"r#s
-Dz.joined=1 -Dz.3=file -Dz.4=file
-Dz.k="end"#;
    let directory = support::directory();
    let locate = |file: &str| directory.path().join(file);
    for (file, text) in [
        ("arguments", ARGUMENT_FILE),
        ("launcher", "-Dz.1=launcher -Dz.2=launcher"),
        ("vm", "-Dz.5='v m' -Dz.6=vm -Dz.l=a#b"),
        ("last", "-Dz.7=last"),
    ] {
        fs::write(locate(file), text).expect("a file");
    }
    let variables = BTreeMap::from([
        ("JAVA_TOOL_OPTIONS", r#"-Dz.1=tool -Dz.m='a "b' -Dz.n=a\b"#),
        ("JDK_JAVA_OPTIONS", r#"@launcher -Dz.o="a b"c"#),
        ("_JAVA_OPTIONS", "-XX:VMOptionsFile=last"),
    ]);
    let line = "-Dz.2=line -Dz.3=line @arguments -Dz.4=line -Dz.5=line -XX:VMOptionsFile=vm -Dz.6=line -Dz.7=line \
                -XshowSettings:properties -version";
    let arguments = Vec::from_iter(script::JVM_FLAGS.into_iter().chain(line.split(' ')).map(str::to_owned));
    tools::require("apache/lib");
    let ran =
        script::run(tools::command("java").args(&arguments).envs(&variables).current_dir(directory.path()));
    let in_jvm = ran.err.lines().filter_map(|line| line.trim_start().split_once(" = "));
    let in_jvm = Vec::from_iter(in_jvm.filter(|(name, _)| name.starts_with("z.")));
    assert!(in_jvm.contains(&("z.7", "last")), "{ran:?}");

    let variable = |name: &str| variables.get(name).copied().unwrap_or_default().to_owned();
    let command = JvmCommand::read(&arguments, &variable, &locate).expect("readable");
    assert_eq!(Vec::from_iter(command.flags.iter().map(|(name, value, _)| (name, value))), in_jvm);
}
