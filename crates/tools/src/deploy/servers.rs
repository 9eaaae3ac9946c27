//! Finds the servers of `zkfast ensemble`: in the list of `--hosts`, or else in a directory on this machine.

use std::{collections::BTreeSet, fmt, fs, io::Read, net::Ipv6Addr, path::Path};

use zkfast_wire::{Ensemble, ServerId};

use super::arguments::{Action, EnsembleArguments};
use crate::installation::config_text::{self, ConfigText};
use zkfast_config::StartError;
use zkfast_host::text::printable;
use zkfast_text::encoding;

/// The most voters that an ensemble can have.
const HOSTS_MAX: usize = 64;

/// The highest id of a server on this machine.
const LOCAL_ID_MAX: u8 = 9;

const LIST_BYTES_MAX: u64 = 1 << 20;

/// One server, and how to reach its host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Server {
    pub(super) id: ServerId,
    /// The host name that the other servers and the clients use.
    pub(super) host: String,
    /// `[USER@]HOST` for ssh; `None` on this machine.
    pub(super) ssh: Option<String>,
    /// The server's directory. It has `conf/zoo.cfg` and `data/`, and on a remote host `bin/zkfast`.
    pub(super) dir: String,
    /// Whether its line in the host list ends with `observer`.
    pub(super) is_observer: bool,
}

impl fmt::Display for Server {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "server {}", self.id)?;
        self.ssh.as_ref().map_or(Ok(()), |ssh| write!(out, " ({ssh})"))
    }
}

pub(super) fn from_arguments(arguments: &EnsembleArguments) -> Result<Vec<Server>, StartError> {
    let Some(list) = &arguments.hosts else { return on_this_machine(arguments) };
    let text = match fs::File::open(list) {
        Err(_) if list.to_string_lossy().contains(',') => Ok(list.to_string_lossy().replace(',', "\n")),
        opened => opened.and_then(|file| {
            let mut bytes = Vec::new();
            file.take(LIST_BYTES_MAX).read_to_end(&mut bytes)?;
            Ok(encoding::text(&bytes).into_owned())
        }),
    };
    let text = text.map_err(|error| {
        StartError::configuration(
            format!("cannot read the host list {}: {error}", list.display()),
            "Name a file with one host a line, or write the hosts with commas between them.",
        )
    })?;
    // The remote shell starts in the home directory.
    let dir = arguments.dir.strip_prefix("~/").unwrap_or(&arguments.dir);
    parse(&text, dir)
        .map_err(|(problem, fix)| StartError::configuration(format!("{}{problem}", list.display()), fix))
}

fn on_this_machine(arguments: &EnsembleArguments) -> Result<Vec<Server>, StartError> {
    let root = std::path::absolute(&arguments.dir).ok().and_then(|root| root.to_str().map(str::to_owned));
    let root = root.filter(|root| !root.contains(char::is_control)).ok_or_else(|| {
        StartError::configuration(
            "the working directory has no name that zoo.cfg can hold",
            "Give --dir an absolute path.",
        )
    })?;
    let configs =
        (1..=LOCAL_ID_MAX).filter_map(|id| Some((id, fs::read(format!("{root}/{id}/conf/zoo.cfg")).ok()?)));
    let installed: Vec<_> =
        configs.map(|(id, bytes)| (id, members_in(&root, id, &ConfigText(bytes)))).collect();
    let newest = config_text::newest(installed.iter().map(|(_, members)| members));
    let mut ids: BTreeSet<u8> = match (arguments.servers, newest) {
        (None, Some(newest)) => {
            (1..=LOCAL_ID_MAX).filter(|id| newest.member(ServerId((*id).into())).is_some()).collect()
        }
        (count, _) => (1..=count.unwrap_or(3)).collect(),
    };
    if arguments.action == Action::Stop && arguments.servers.is_none() {
        // A server that was removed from the ensemble keeps running.
        ids.extend(installed.iter().map(|(id, _)| id));
    }
    let server = |id: u8| Server {
        id: ServerId(id.into()),
        host: "127.0.0.1".to_owned(),
        ssh: None,
        dir: format!("{root}/{id}"),
        is_observer: false,
    };
    Ok(ids.into_iter().map(server).collect())
}

/// The members that the files of server `id` on this machine name.
fn members_in(root: &str, id: u8, config: &ConfigText) -> Ensemble {
    let Some(dynamic) = config.get("dynamicConfigFile") else { return config.members() };
    let bytes = fs::read(Path::new(root).join(id.to_string()).join(&dynamic));
    ConfigText(bytes.unwrap_or_default()).dynamic_members(&dynamic)
}

/// Parses lines of `[ID=][USER@]HOST [ADDRESS] [ROLE]`. An error has the line with its problem, and the fix.
fn parse(text: &str, dir: &str) -> Result<Vec<Server>, (String, &'static str)> {
    let mut servers: Vec<Server> = Vec::new();
    for (number, line) in (1..).zip(text.replace("\r\n", "\n").split(['\n', '\r'])) {
        let shown: String = printable(line.trim()).chars().take(80).collect();
        let wrong = |what: &str, fix| (format!(":{number}: '{shown}' {what}"), fix);
        let form =
            "Write [USER@]HOST, and after a space the address for the other servers if that is another one.";
        let mut words: Vec<_> = line.split('#').next().unwrap_or_default().split_whitespace().collect();
        let has_host = words.len() > 1;
        let role = words.pop_if(|last| {
            has_host && ["observer", "participant"].iter().any(|role| last.eq_ignore_ascii_case(role))
        });
        let (destination, address) = match words[..] {
            [] => continue,
            [destination] => (destination, None),
            [destination, address] => (destination, Some(address)),
            _ => return Err(wrong("has more than two words", form)),
        };
        let next = servers.last().map_or(1, |last| last.id.0 + 1);
        let (id, destination) = match destination.split_once('=').map(|(id, rest)| (id.parse::<u32>(), rest))
        {
            Some((Ok(id), rest)) => (i64::from(id), rest),
            _ => (next, destination),
        };
        if id < next && !servers.is_empty() {
            return Err(wrong(
                "has no higher id than the line before",
                "List the hosts in the order of their ids.",
            ));
        }
        let (user, name) =
            destination.rsplit_once('@').map_or((None, destination), |(user, name)| (Some(user), name));
        let (Some(name), Some(host), true) =
            (bare_host(name), bare_host(address.unwrap_or(name)), user.is_none_or(|user| is_name(user, "@")))
        else {
            let has_port = name.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
            return Err(match has_port {
                true => wrong(
                    "has a port",
                    "The port of ssh belongs in ~/.ssh/config or --ssh-config, those of the servers in --ports.",
                ),
                false => wrong("is not a host name or address", form),
            });
        };
        if servers.iter().any(|other| other.host.eq_ignore_ascii_case(host)) {
            return Err(wrong("is listed twice", "Each server needs a host of its own."));
        }
        if servers.len() == HOSTS_MAX {
            return Err(wrong("is host number 65", "An ensemble has at most 64 voters, and usually 3 or 5."));
        }
        servers.push(Server {
            id: ServerId(id),
            host: host.to_owned(),
            ssh: Some(user.map_or(name.to_owned(), |user| format!("{user}@{name}"))),
            dir: dir.to_owned(),
            is_observer: role.is_some_and(|role| role.eq_ignore_ascii_case("observer")),
        });
    }
    if servers.len() < 2 {
        return Err((format!(" names {} host(s)", servers.len()), "List three hosts or five, one a line."));
    }
    if servers.iter().all(|server| server.is_observer) {
        return Err((" names only observers".to_owned(), "List three or five hosts without that word, too."));
    }
    Ok(servers)
}

/// A name or an address, without brackets.
fn bare_host(text: &str) -> Option<&str> {
    let bare = text.strip_circumfix('[', ']').unwrap_or(text);
    (bare.parse::<Ipv6Addr>().is_ok() || is_name(text, "")).then_some(bare)
}

/// Rejects text that ssh would parse as an option, or that the shell of its `ProxyCommand` would interpret.
fn is_name(text: &str, extra: &str) -> bool {
    let is_plain = |char: char| char.is_ascii_alphanumeric() || "._-".contains(char) || extra.contains(char);
    (1..=253).contains(&text.len()) && !text.starts_with('-') && text.chars().all(is_plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_list_accepts_comments_users_addresses_and_ids() {
        let text = "# three hosts\r\nzoo1\r\n\r\n  admin@zoo2.example.org   10.0.0.2 # behind NAT\rme@corp@[fd00::3]\n";
        let servers = parse(text, "d").expect("a list");
        let found: Vec<_> =
            servers.iter().map(|server| (server.id.0, server.ssh.as_deref(), &*server.host)).collect();
        let expected = [
            (1, Some("zoo1"), "zoo1"),
            (2, Some("admin@zoo2.example.org"), "10.0.0.2"),
            (3, Some("me@corp@fd00::3"), "fd00::3"),
        ];
        assert_eq!(found, expected);
        let ids: Vec<_> =
            parse("a\n4=me@b\nc", "d").expect("a list").iter().map(|server| server.id.0).collect();
        assert_eq!(ids, [1, 4, 5], "after members were replaced");
    }

    /// Danger: a line of the list could inject an option of ssh, a command, or a line of zoo.cfg.
    #[test]
    fn invalid_host_is_refused_with_its_line() {
        for (line, expected) in [
            ("-oProxyCommand=true", "is not a host name"),
            ("-l@c", "is not a host name"),
            ("me@-c", "is not a host name"),
            ("c;true", "is not a host name"),
            ("$(true)", "is not a host name"),
            ("c d;2181", "is not a host name"),
            ("c,d", "is not a host name"),
            ("c:22", "has a port"),
            ("2=c", "no higher id"),
            ("c d e", "more than two words"),
            ("me@A", "listed twice"),
        ] {
            let (error, _) = parse(&format!("a\nb\n{line}\n"), "d").expect_err(line);
            assert!(error.starts_with(":3: ") && error.contains(expected), "{error}");
        }
        let many: String = (0..1000).map(|number| format!("h{number}\n")).collect();
        assert!(parse(&many, "d").expect_err("too many").0.starts_with(":65: "));
        assert!(parse("a\n", "d").is_err());
        assert!(parse("a observer\nb observer\n", "d").is_err());
    }
}
