//! `config` and `reconfig`.

use super::{
    error::{AtPath, CommandError, CommandResult},
    json::JsonLine,
    state::Shell,
    syntax::Invocation,
};
use std::{borrow::Cow, fs};
use zkfast_text::encoding;
use zkfast_wire::{Ensemble, request::ReconfigRequest};

pub(super) fn config(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let (data, stat) = shell.client().config(invocation.has("w")).at("/zookeeper/config")?;
    let text = String::from_utf8_lossy(data.as_deref().unwrap_or(b"null"));
    let version = text.lines().find_map(|line| line.strip_prefix("version=")).unwrap_or_default();
    let members = Ensemble::parse(&text).unwrap_or_default().members;
    let clients: Vec<_> =
        members.iter().filter_map(|member| Some(member.client.as_ref()?.to_string())).collect();
    let short = format!("{version} {}", clients.join(","));
    let json = JsonLine::Config { config: &text, version, client_addresses: &clients, stat: (&stat).into() };
    shell.output.result(if invocation.has("c") { &short } else { &text }, &json)?;
    shell.output.stat(&stat, invocation.has("s"))
}

pub(super) fn reconfig(shell: &mut Shell, invocation: &Invocation) -> CommandResult {
    let list = |name| {
        let values: Vec<_> = invocation.values(name).collect();
        invocation.has(name).then(|| Cow::from(values.join(",").to_lowercase()))
    };
    let (joining, leaving, listed) = (list("add"), list("remove"), list("members"));
    let config_id = invocation.value("v").map_or(Ok(-1), |version| i64::from_str_radix(version, 16));
    let is_incremental = joining.is_some() || leaving.is_some();
    let members = match (is_incremental, invocation.value("file"), listed) {
        (false, None, None) => return Err(CommandError::Usage),
        (_, None, None) => None,
        (true, ..) => {
            return Err(CommandError::invalid(
                "Can't use -file or -members together with -add or -remove (mixing incremental and non-incremental modes is \
                 not allowed)",
            ));
        }
        (false, Some(_), Some(_)) => {
            return Err(CommandError::invalid(
                "Can't use -file and -members together (conflicting non-incremental modes)",
            ));
        }
        (false, Some(file), None) => Some(members_in(file)?.into()),
        (false, None, listed) => listed,
    };
    let config_id = config_id
        .map_err(|_| CommandError::invalid("-v must be followed by a long (configuration version)"))?;
    let (data, stat) =
        shell.client().reconfig(ReconfigRequest { joining, leaving, members, config_id }).at("")?;
    let text = String::from_utf8_lossy(data.as_deref().unwrap_or_default());
    let committed = format!("Committed new configuration:\n{text}");
    shell.output.result(&committed, &JsonLine::NewConfig { config: &text, stat: (&stat).into() })?;
    shell.output.stat(&stat, invocation.has("s"))
}

fn members_in(file: &str) -> Result<String, CommandError> {
    let wrong = |reason: String| CommandError::invalid(format!("Error processing {file}: {reason}"));
    let bytes = fs::read(file).map_err(|error| wrong(error.to_string()))?;
    let ensemble = Ensemble::parse(&encoding::text(&bytes)).map_err(|error| wrong(error.to_string()))?;
    if ensemble.members.is_empty() {
        return Err(wrong("it has no line server.N=...".to_owned()));
    }
    Ok(ensemble.to_string())
}
