//! Inspects a host without changing it: its architecture, files, data and server state. The scripts run after
//! `prelude.sh`, which defines `fail`, `$dir`, `$config` and `$program`.

use zkfast_host::{status::cluster::State, text::printable};
use zkfast_wire::Ensemble;

use super::{
    servers::Server,
    transport::{Failure, ShellJob, Transport},
};
use crate::{installation::config_text::ConfigText, status::cluster_status::state_from_json};

/// Prints the eight lines that [`installation`] names, then zoo.cfg.
const INSTALLATION: &str = r#"
uname -sm
printf '%s\n' "$dir"
if [ -d "$dir" ]; then echo yes; else echo no; fi
if [ -f "$dir/bin/zkfast" ]; then cksum < "$dir/bin/zkfast"; else echo none; fi
for file in "$dir"/conf/*; do
    name=${file##*/}
    case $name in
        zoo.cfg* | *[!A-Za-z0-9._-]*) ;;
        java.env | zookeeper-env.sh) printf '%s ' "$name" ;;
        *) if grep -qsF -e "/$name" "$dir/conf/java.env" "$dir/conf/zookeeper-env.sh"; then printf '%s ' "$name"; fi ;;
    esac
done
echo
grep -hsv '^[[:space:]]*#' "$dir/conf/java.env" "$dir/conf/zookeeper-env.sh" |
    grep -oiE -e '-Dzookeeper[.][a-z0-9.]+=true' | tr '\n' ' '
echo
ls -lL "$config" 2> /dev/null | cut -c 5 | grep . || echo none
if [ -e "$config" ]; then echo yes; cat "$config"; else echo no; fi
"#;

/// Prints the three lines that [`data`] names, then the dynamic configuration file. A server that has never
/// been part of a quorum has no log and epoch 0, and so counts as having no data.
const DATA: &str = r#"
if [ -e "$data/myid" ]; then
    [ -r "$data/myid" ] || fail "cannot read $data/myid: log in as the user that runs the server"
    head -n 1 "$data/myid" | tr -cd 0-9-
    echo
else
    echo none
fi
has_data=no
for inner in "$data" "$logs" "$data/version-2" "$logs/version-2"; do
    [ ! -e "$inner" ] || { [ -r "$inner" ] && [ -x "$inner" ]; } || fail "cannot read $inner: log in as the user that runs the server"
done
for file in "$logs"/version-2/log.* "$data"/version-2/snapshot.[1-9a-f]*; do
    if [ -e "$file" ]; then has_data=yes; fi
done
if grep -q '[1-9]' "$data/version-2/currentEpoch" 2> /dev/null; then has_data=yes; fi
echo $has_data
if [ -e "$dir/data/myid" ] && ! [ "$dir/data" -ef "$data" ]; then echo yes; else echo no; fi
if [ -n "$dynamic" ]; then cat "$dynamic"; fi
"#;

/// Prints the server's status as JSON, or nothing if no server is installed.
const STATE: &str = r#"
if [ -f "$program" ] && [ -f "$config" ]; then "$program" status --json "$config" || true; fi
"#;

/// What is installed on a host.
#[derive(Clone, Debug, Default)]
pub(super) struct Installed {
    /// The output of `uname -sm`, such as `Linux x86_64`.
    pub(super) system: String,
    /// The server's directory, as an absolute path.
    pub(super) dir: String,
    pub(super) has_dir: bool,
    /// What `cksum` prints for the program.
    pub(super) checksum: Option<String>,
    pub(super) config: Option<ConfigText>,
    /// Whether zoo.cfg exists, and its group may not read it.
    pub(super) is_config_private: bool,
    /// The names of `java.env` and `zookeeper-env.sh` in `conf`, and of the files there that those two name.
    pub(super) flag_files: Vec<String>,
    /// The keys that those two files set to `true`.
    pub(super) enabled_flags: Vec<String>,
}

/// The contents of a host's data directories.
#[derive(Clone, Debug, Default)]
pub(super) struct Data {
    /// `dataDir`, as an absolute path.
    pub(super) dir: String,
    /// The digits in `myid`.
    pub(super) my_id: Option<String>,
    /// Whether the server has data: it has taken part in an ensemble, or served alone.
    pub(super) exists: bool,
    /// Whether the server's directory has a `data` of its own that `dataDir` does not name, as after a move or a copy.
    pub(super) has_unused_data_dir: bool,
    /// The members in its zoo.cfg or its dynamic configuration file.
    pub(super) members: Ensemble,
}

/// Splits a script's output into its first `N` lines and the rest.
fn split<const N: usize>(reply: &[u8]) -> Result<([String; N], &[u8]), Failure> {
    let mut parts: Vec<&[u8]> = reply.splitn(N + 1, |byte| *byte == b'\n').collect();
    let rest = parts.pop().unwrap_or_default();
    let lines: Vec<String> = parts.iter().map(|line| printable(&String::from_utf8_lossy(line))).collect();
    Ok((lines.try_into().map_err(|_| Failure::Failed("its reply was cut off".to_owned()))?, rest))
}

pub(super) fn installation(transport: &Transport, server: &Server) -> Result<Installed, Failure> {
    let reply = transport.run(server, ShellJob::new(INSTALLATION))?;
    let ([system, dir, has_dir, checksum, flag_files, flags, group_read, has_config], config) =
        split(&reply)?;
    let key = |flag: &str| Some(flag.strip_prefix("-Dzookeeper.")?.split_once('=')?.0.to_owned());
    Ok(Installed {
        system,
        dir,
        has_dir: has_dir == "yes",
        checksum: (checksum != "none").then_some(checksum),
        config: (has_config == "yes").then(|| ConfigText(config.to_vec())),
        is_config_private: group_read == "-",
        flag_files: flag_files.split_whitespace().map(str::to_owned).collect(),
        enabled_flags: flags.split_whitespace().filter_map(key).collect(),
    })
}

/// Inspects the data directories that `config` names. `config` is the installed or the planned zoo.cfg.
pub(super) fn data(
    transport: &Transport,
    server: &Server,
    installed: &Installed,
    config: &ConfigText,
) -> Result<Data, Failure> {
    // Servers are started in their directory.
    let path = |key: &str| {
        config
            .get(key)
            .map(|path| if path.starts_with('/') { path } else { format!("{}/{path}", installed.dir) })
    };
    let dir = path("dataDir").unwrap_or_else(|| format!("{}/data", installed.dir));
    let dynamic = path("dynamicConfigFile").filter(|_| installed.config.is_some());
    let job = ShellJob::new(DATA)
        .with("data", &dir)
        .with("logs", path("dataLogDir").unwrap_or_else(|| dir.clone()))
        .with("dynamic", dynamic.as_deref().unwrap_or_default());
    let reply = transport.run(server, job)?;
    let ([my_id, has_data, has_unused_data_dir], lines) = split(&reply)?;
    let members = match &dynamic {
        Some(path) => ConfigText(lines.to_vec()).dynamic_members(path),
        None => installed.config.as_ref().map(ConfigText::members).unwrap_or_default(),
    };
    Ok(Data {
        dir,
        my_id: (my_id != "none").then_some(my_id),
        exists: has_data == "yes",
        has_unused_data_dir: has_unused_data_dir == "yes",
        members,
    })
}

/// Queries the server from its own host, so no port has to be reachable from this machine.
pub(super) fn state(transport: &Transport, server: &Server) -> Result<State, Failure> {
    let reply = transport.run(server, ShellJob::new(STATE))?;
    if reply.is_empty() {
        return Ok(State::Down("it is not installed, or its program does not run".to_owned()));
    }
    let state = serde_json::from_slice(&reply).ok().and_then(|fields| state_from_json(&fields));
    state.ok_or_else(|| Failure::Failed("the reply of zkfast status --json cannot be read".to_owned()))
}

/// Whether the data directory has the marker of a diverged member. The client port does not report that.
pub(super) fn has_diverged(transport: &Transport, server: &Server, data: &Data) -> bool {
    let marker = format!("{}/version-2/{}", data.dir, zkfast_storage::diverged::NAME);
    transport.run(server, ShellJob::new(r#"test -e "$marker""#).with("marker", marker)).is_ok()
}
