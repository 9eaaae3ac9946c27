//! The steps of `zkfast ensemble` that change one host. [`stage`] copies new files into a staging directory
//! and checks them, [`install`] moves them into place, and [`finish`] removes that directory. Until then,
//! [`undo`] restores the old files.
//!
//! Each step is a shell script that runs after `prelude.sh`. That file defines the functions
//! `install_staged`, `keep_previous`, `undo` and `fail`, and the paths `$dir`, `$stage`, `$config` and
//! `$program`. The other variables are set with [`ShellJob::with`] below.

use std::{fs::File, io::Read, time::Duration};

use serde_json::Value;

use super::{
    plan::{Host, HostPlan},
    survey,
    transport::{Failure, ShellJob, Transport},
};
use crate::launch::daemon;
use zkfast_host::{check::PEER_DOWN, status::cluster::State, text::printable};

/// Reads zoo.cfg and the program from standard input into `$stage`, and prints the JSON of `zkfast check` for
/// them. `myid` is installed already in this step, because `zkfast check` reads it from the data directory.
/// Only a server without data gets a new `myid`.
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
    # zoo.cfg may hold passwords, so it keeps the old file's mode, or gets a restrictive one.
    if [ -e "$config" ]; then cp -p "$config" "$stage/zoo.cfg"; cksum < "$config" > "$stage/seen"; else (umask "$mask"; : > "$stage/zoo.cfg"); fi
    dd bs=1 count="$config_bytes" of="$stage/zoo.cfg" 2> /dev/null || fail "cannot write $stage/zoo.cfg: is the disk full?"
    [ "$(wc -c < "$stage/zoo.cfg")" -eq "$config_bytes" ] || fail "zoo.cfg arrived incomplete"
    cp "$dir/conf/java.env" "$dir/conf/zookeeper-env.sh" "$stage" 2> /dev/null || true
    staged_config=$stage/zoo.cfg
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
    install_staged myid "$data/myid"
fi
ZOOCFGDIR=$dir/conf "$program" check --json $options "${staged_config:-$config}" || true
trap - EXIT
"#;

/// Moves the staged files into place, unless zoo.cfg has changed since it was staged.
const INSTALL: &str = r#"
[ -d "$stage" ] || fail "its staged files are gone: is another zkfast ensemble at work?"
if [ -e "$stage/seen" ] && [ "$(cksum < "$config")" != "$(cat "$stage/seen")" ]; then
    fail "$config has changed since this command read it, as it does when the members change. Repeat the command"
fi
install_staged zkfast "$dir/bin/zkfast"
install_staged zoo.cfg "$config"
"#;

/// Runs `zkfast $verb`. Its output is captured on the host, because a write to a dropped ssh connection could
/// end `restart` between its stop and its start. The rollout itself waits for a server that is still
/// starting.
const RUN_VERB: &str = r#"
output=$("$program" "$verb" $options "$config" 2>&1) && exit
case $output in
    *"STILL STARTING"*) exit 0 ;;
    *"has not ended"*) [ "$verb" = stop ] || fail "its server hangs. It was asked to stop, and will when it runs again. End it with kill -9, then run zkfast ensemble start" ;;
esac
printf '%s\n' "$output" >&2
exit 1
"#;

/// Keeps each replaced file as `NAME.previous`, and removes the staging directory.
const FINISH: &str = r#"
keep_previous zkfast "$dir/bin/zkfast"
keep_previous zoo.cfg "$config"
keep_previous myid "$data/myid"
rm -rf "$stage"
"#;

/// A job with the variables that all steps use. Ctrl-C does not interrupt it.
fn job<'a>(script: &'a str, host: &Host) -> ShellJob<'a> {
    // Servers on this machine share its CPUs.
    let options = if host.server.ssh.is_none() { "--overprovisioned --cores 2" } else { "" };
    ShellJob { must_finish: true, ..ShellJob::new(script) }
        .with("data", &host.data.dir)
        .with("had_dir", if host.installed.has_dir { "yes" } else { "no" })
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
    match messages(findings, "error") {
        errors if errors.is_empty() => Ok(messages(findings, "warning")),
        errors => Err(Failure::Failed(errors.join("\n    "))),
    }
}

/// The findings of one severity, each with its fix. Leaves out those that the rollout itself corrects:
/// members that are down, and problems that only the running server has.
fn messages(findings: &[Value], severity: &str) -> Vec<String> {
    let text = |finding: &Value| {
        let [message, fix] = ["message", "cure"].map(|name| finding[name].as_str().unwrap_or_default());
        let full_stop = if message.ends_with(['.', '?']) { "" } else { "." };
        // The fix names the option of a single server. `zkfast ensemble` has `--ports` instead.
        let fix = fix.replace("--client-port or clientPort", "--ports");
        printable(format!("{message}{full_stop} {fix}").trim_end())
    };
    let selected =
        findings.iter().filter(|finding| finding["severity"] == severity && finding["topic"] != PEER_DOWN);
    selected.map(text).filter(|text| !text.starts_with(zkfast_host::check::running::PREFIX)).collect()
}

/// Moves the staged files into place. A running server continues with the old ones.
pub(super) fn install(transport: &Transport, host: &Host) -> Result<(), Failure> {
    transport.run(&host.server, job(INSTALL, host)).map(drop)
}

/// Runs `zkfast start`, `stop` or `restart`.
pub(super) fn run_verb(transport: &Transport, host: &Host, verb: &str) -> Result<(), Failure> {
    let loading = if verb == "stop" { Duration::ZERO } else { daemon::LOAD_WAIT };
    let job = ShellJob { extra_time: daemon::STOP_WAIT + loading, ..job(RUN_VERB, host) }.with("verb", verb);
    transport.run(&host.server, job).map(drop)
}

/// Stops the server, and checks that its client port is closed: a server with other files may hold that port.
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

/// Ends a successful change. After this, [`undo`] has no effect.
pub(super) fn finish(transport: &Transport, host: &Host) -> Result<(), Failure> {
    transport.run(&host.server, job(FINISH, host)).map(drop)
}

/// Rolls back [`stage`] and [`install`].
pub(super) fn undo(transport: &Transport, host: &Host) -> Result<(), Failure> {
    transport.run(&host.server, job("undo", host)).map(drop)
}
