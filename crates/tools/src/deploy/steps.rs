//! The steps that change one host. New files are staged and checked first; until [`finish`], [`undo`] restores the old ones.

use std::{fs::File, io::Read, time::Duration};

use serde_json::Value;

use super::{
    plan::{Host, HostPlan},
    survey,
    transport::{Failure, ShellJob, Transport},
};
use crate::launch::daemon;
use zkfast_host::{check::PEER_DOWN, status::cluster::State, text::printable};

/// Takes zoo.cfg and the program from standard input, and prints what `zkfast check` finds with them. `myid` goes to its place at
/// once, for `check` reads it there; only a server without data gets one.
const STAGE: &str = r#"
mkdir -p "$dir"
cd "$dir"
for old in "$dir"/.staging-*; do
    [ "$old" = "$stage" ] || rm -rf "$old"
done
mkdir "$stage" || { [ -d "$stage" ] && fail "$dir is also the directory of another host in the list. Give --dir a path on each host's own disk"; }
trap undo EXIT
trap 'exit 1' HUP PIPE
if [ "$config_bytes" != 0 ]; then
    # It may hold passwords.
    if [ -e "$config" ]; then cp -p "$config" "$stage/zoo.cfg"; cksum < "$config" > "$stage/seen"; else (umask "$mask"; : > "$stage/zoo.cfg"); fi
    dd bs=1 count="$config_bytes" of="$stage/zoo.cfg" 2> /dev/null || fail "cannot write $stage/zoo.cfg: is the disk full?"
    [ "$(wc -c < "$stage/zoo.cfg")" -eq "$config_bytes" ] || fail "zoo.cfg arrived incomplete"
    cp "$dir/conf/java.env" "$dir/conf/zookeeper-env.sh" "$stage" 2> /dev/null || true
    tried=$stage/zoo.cfg
fi
if [ -n "$checksum" ]; then
    program=$stage/zkfast
    cat > "$program"
    [ "$(cksum < "$program")" = "$checksum" ] || fail "the program arrived incomplete"
    chmod 755 "$program"
fi
reason=$("$program" version 2>&1) || fail "the program does not run there: $(printf '%s' "$reason" | tr '\n' ' '). \
It needs glibc, no older than where it was built, and a file system without noexec. Build it for that host, and name it with --program"
if [ -n "$id" ]; then
    [ -d "$data" ] || : > "$stage/made-data"
    echo "$id" > "$stage/myid"
    place myid "$data/myid"
fi
ZOOCFGDIR=$dir/conf "$program" check --json $options "${tried:-$config}" || true
trap - EXIT
"#;

const INSTALL: &str = r#"
[ -d "$stage" ] || fail "its staged files are gone: is another zkfast ensemble at work?"
if [ -e "$stage/seen" ] && [ "$(cksum < "$config")" != "$(cat "$stage/seen")" ]; then
    fail "$config has changed since this command read it, as it does when the members change. Repeat the command"
fi
place zkfast "$dir/bin/zkfast"
place zoo.cfg "$config"
"#;

/// The output is collected on the host: a connection that drops must not end `restart` between its stop and its start.
const RUN_VERB: &str = r#"
output=$("$program" "$verb" $options "$config" 2>&1) && exit
case $output in
    *"has not ended"*) fail "its server hangs. It was asked to stop, and will when it runs again. End it with kill -9, then run zkfast ensemble start" ;;
esac
printf '%s\n' "$output" >&2
exit 1
"#;

const FINISH: &str = r#"
keep zkfast "$dir/bin/zkfast"
keep zoo.cfg "$config"
keep myid "$data/myid"
rm -rf "$stage"
"#;

fn job<'a>(script: &'a str, host: &Host) -> ShellJob<'a> {
    // Servers on this machine share its CPUs.
    let options = if host.server.ssh.is_none() { "--overprovisioned --cores 2" } else { "" };
    ShellJob { must_finish: true, ..ShellJob::new(script) }
        .with("data", &host.data.dir)
        .with("had_dir", if host.found.has_dir { "yes" } else { "no" })
        .with("options", options)
}

/// Copies the new files to the host, and runs `zkfast check` there. Returns its warnings; its errors are a failure.
pub(super) fn stage(transport: &Transport, change: &HostPlan<'_>) -> Result<Vec<String>, Failure> {
    let config: &[u8] = if change.writes_config { &change.config.0 } else { &[] };
    let mut input: Box<dyn Read> = Box::new(config);
    if let Some(program) = change.program {
        let unreadable = |error| Failure::Failed(format!("cannot read {}: {error}", program.path.display()));
        input = Box::new(input.chain(File::open(&program.path).map_err(unreadable)?));
    }
    let server = &change.host.server;
    let job = ShellJob { input, must_finish: false, ..job(STAGE, change.host) }
        .with("mask", if change.is_config_private { "go=" } else { "o=" })
        .with("config_bytes", config.len())
        .with("checksum", change.program.map_or("", |program| &program.checksum))
        .with("id", if change.writes_id { server.id.to_string() } else { String::new() });
    let report: Value = serde_json::from_slice(&transport.run(server, job)?).unwrap_or_default();
    let findings = report["findings"].as_array().ok_or_else(|| {
        Failure::Failed(
            "its program has no zkfast check: it is too old for this command, or another program".to_owned(),
        )
    })?;
    let of = |severity: &str| -> Vec<String> {
        let text = |finding: &Value| {
            let [message, fix] = ["message", "cure"].map(|name| finding[name].as_str().unwrap_or_default());
            let stop = if message.ends_with(['.', '?']) { "" } else { "." };
            // The hint names the option of a single server; this command uses a different option.
            let fix = fix.replace("--client-port or clientPort", "--ports");
            printable(format!("{message}{stop} {fix}").trim_end())
        };
        findings
            .iter()
            .filter(|finding| finding["severity"] == severity && finding["topic"] != PEER_DOWN)
            .map(text)
            .filter(|text| !text.starts_with(zkfast_host::check::running::PREFIX))
            .collect()
    };
    match of("error") {
        errors if errors.is_empty() => Ok(of("warning")),
        errors => Err(Failure::Failed(errors.join("\n    "))),
    }
}

/// Puts the staged files in their places. A running server goes on with the old ones.
pub(super) fn install(transport: &Transport, host: &Host) -> Result<(), Failure> {
    transport.run(&host.server, job(INSTALL, host)).map(drop)
}

/// Runs `zkfast start`, `stop` or `restart`.
pub(super) fn run_verb(transport: &Transport, host: &Host, verb: &str) -> Result<(), Failure> {
    let loading = if verb == "stop" { Duration::ZERO } else { daemon::LOAD_WAIT };
    let job = ShellJob { extra_time: daemon::STOP_WAIT + loading, ..job(RUN_VERB, host) }.with("verb", verb);
    transport.run(&host.server, job).map(drop)
}

/// Stops the server, and makes sure of it: `zkfast stop` always exits with 0.
pub(super) fn stop(transport: &Transport, host: &Host) -> Result<(), Failure> {
    run_verb(transport, host, "stop")?;
    match survey::state(transport, &host.server) {
        Ok(State::Down(_)) | Err(Failure::Interrupted) => Ok(()),
        Ok(_) => Err(Failure::Failed(
            "something still listens on its client port: another user or a service manager has started it. Stop it that way".to_owned(),
        )),
        Err(failure) => Err(failure),
    }
}

/// Removes the staging directory. Replaced files stay, as `NAME.previous`.
pub(super) fn finish(transport: &Transport, host: &Host) -> Result<(), Failure> {
    transport.run(&host.server, job(FINISH, host)).map(drop)
}

/// Rolls back [`stage`] and [`install`].
pub(super) fn undo(transport: &Transport, host: &Host) -> Result<(), Failure> {
    transport.run(&host.server, job("undo", host)).map(drop)
}
