//! A server's `zoo.cfg` as text: a new one, and changes to an existing one that leave its other lines as they are.

use zkfast_wire::{Ensemble, ensemble::HostPort};

use super::{arguments::Ports, servers::Server};
use crate::{
    command::secure::property,
    config::{encoding, properties},
};

const REMOTE_PORTS: Ports = Ports { client: 2181, quorum: 2888, election: 3888, admin: 8080 };

/// Beside a standalone server with the default ports.
const LOCAL_PORTS: Ports = Ports { client: 2191, quorum: 2881, election: 3881, admin: 8081 };

/// The bytes of a `zoo.cfg`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ConfigText(pub(super) Vec<u8>);

impl ConfigText {
    /// What the usual installation guide has, but for `dataDir` and the members.
    pub(super) fn template(server: &Server, ports: Option<Ports>) -> Self {
        let mut text = Self(b"tickTime=2000\ninitLimit=10\nsyncLimit=5\n".to_vec());
        let ports = ports_of(server, ports);
        if server.ssh.is_some() {
            text.set("clientPort", &ports.client.to_string());
        }
        text.set("admin.serverPort", &ports.admin.to_string());
        text
    }

    fn lines(&self) -> Vec<properties::Property> {
        properties::parse(&self.0).unwrap_or_default()
    }

    /// The value of `key`, unless it is missing or empty.
    pub(super) fn get(&self, key: &str) -> Option<String> {
        self.lines()
            .into_iter()
            .rfind(|line| line.key == key)
            .map(|line| line.value)
            .filter(|value| !value.is_empty())
    }

    /// Its `server`, `group` and `weight` lines. One that cannot be read is left out, for `zkfast check` to name.
    pub(super) fn members(&self) -> Ensemble {
        let mut ensemble = Ensemble::default();
        for line in self.lines() {
            let _ = ensemble.take(&line.key, &line.value);
        }
        ensemble
    }

    /// Gives `key` this value. If it has it already, no byte changes.
    pub(super) fn set(&mut self, key: &str, value: &str) {
        if self.get(key).unwrap_or_default() != value {
            self.remove(|other| other == key);
            self.0.extend(format!("{key}={}\n", property(value)).bytes());
        }
    }

    /// Replaces the members.
    pub(super) fn set_members(&mut self, ensemble: &Ensemble) {
        self.remove(|key| {
            ["server.", "group.", "weight.", "dynamicConfigFile"].iter().any(|start| key.starts_with(start))
        });
        for (key, value) in ensemble.to_string().lines().filter_map(|line| line.split_once('=')) {
            if key != "version" {
                self.set(key, &value.replace(":participant", ""));
            }
        }
        for (key, value) in [("initLimit", "10"), ("syncLimit", "5")] {
            if self.get(key).is_none() {
                self.set(key, value);
            }
        }
    }

    /// Removes the lines of these keys with their continuation lines. The text then ends so that a line can be added.
    fn remove(&mut self, is_meant: impl Fn(&str) -> bool) {
        let starts: Vec<usize> =
            self.lines().iter().filter(|line| is_meant(&line.key)).map(|line| line.line).collect();
        let bytes = encoding::latin_1(&self.0).into_owned();
        let lines = bytes.split_inclusive(|byte| *byte == b'\n').flat_map(|line| {
            let line = line.strip_suffix(b"\n").unwrap_or(line);
            line.strip_suffix(b"\r").unwrap_or(line).split(|byte| *byte == b'\r')
        });
        let goes_on = |line: &[u8]| line.iter().rev().take_while(|byte| **byte == b'\\').count() % 2 == 1;
        let (mut is_removed, mut is_open) = (false, false);
        self.0.clear();
        for (number, line) in (1..).zip(lines) {
            is_removed = starts.contains(&number) || is_removed && is_open;
            is_open = goes_on(line);
            if !is_removed {
                self.0.extend(line.iter().chain(b"\n"));
            }
        }
        if is_open && !is_removed {
            self.0.push(b'\n');
        }
    }
}

/// The ports of one server of a new ensemble.
pub(super) fn ports_of(server: &Server, chosen: Option<Ports>) -> Ports {
    if server.ssh.is_some() {
        return chosen.unwrap_or(REMOTE_PORTS);
    }
    let Ports { client, quorum, election, admin } = chosen.unwrap_or(LOCAL_PORTS);
    let [client, quorum, election, admin] =
        [client, quorum, election, admin].map(|port| port.saturating_add(server.id.0 as u16 - 1));
    Ports { client, quorum, election, admin }
}

/// The members of a new ensemble.
pub(super) fn new_members(servers: &[Server], chosen: Option<Ports>) -> Ensemble {
    let member = |server: &Server| {
        let (host, ports) = (server.host.clone(), ports_of(server, chosen));
        let client = server.ssh.is_none().then(|| HostPort { host: host.clone(), port: ports.client });
        let address =
            crate::config::PeerAddress { host, quorum_port: ports.quorum, election_port: ports.election };
        crate::config::Member { id: server.id, addresses: vec![address], observer: false, client }
    };
    Ensemble { members: servers.iter().map(member).collect(), ..Ensemble::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: one `--set` takes an operator's other lines with it, or becomes a part of the line before.
    #[test]
    fn a_change_leaves_the_other_lines() {
        let check = |before: &str, value: &str, after: &str| {
            let mut text = ConfigText(before.into());
            text.set("a", value);
            assert_eq!(String::from_utf8_lossy(&text.0), after, "{before:?}");
            assert_eq!(text.get("a").as_deref(), Some(value));
        };
        check("# mine\r\na = 1\r\nb=2", "1", "# mine\r\na = 1\r\nb=2");
        check("# mine\r\na = 1\r\n\r\nb=2\ra:3", "4", "# mine\n\nb=2\na=4\n");
        check("a=1,\\\n  2\nb=\\\\\nc=3\n", "4", "b=\\\\\nc=3\na=4\n");
        check("\u{feff}b=2\\", "4", "b=2\\\n\na=4\n");
        check("", "/it's \\ \u{e9}", "a=/it's \\u005c \\u00e9\n");
    }
}
