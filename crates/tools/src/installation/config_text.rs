//! A `zoo.cfg` as text, and changes to it that leave its other lines as they are.

use zkfast_wire::Ensemble;

use crate::secure::escape_property;
use zkfast_config::properties;
use zkfast_text::encoding;

/// The bytes of a `zoo.cfg`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ConfigText(pub(crate) Vec<u8>);

impl ConfigText {
    fn lines(&self) -> Vec<properties::Property> {
        properties::parse(&self.0).unwrap_or_default()
    }

    /// The value of `key`, unless it is missing or empty.
    pub(crate) fn get(&self, key: &str) -> Option<String> {
        properties::value_of(&self.lines(), key).filter(|value| !value.is_empty()).map(str::to_owned)
    }

    /// Parses the `server`, `group` and `weight` lines. It skips invalid ones, which `zkfast check` reports.
    pub(crate) fn members(&self) -> Ensemble {
        let mut ensemble = Ensemble::default();
        for line in self.lines() {
            let _ = ensemble.take(&line.key, &line.value);
        }
        ensemble
    }

    /// As [`Self::members`], for a dynamic configuration file. Its `path` ends with the version in hex.
    pub(crate) fn dynamic_members(&self, path: &str) -> Ensemble {
        let suffix = path.rsplit_once('.').map_or("", |(_, suffix)| suffix);
        self.members().with_version(i64::from_str_radix(suffix, 16).unwrap_or(0))
    }

    /// Sets `key` to `value`. If the key has that value already, no byte changes.
    pub(crate) fn set(&mut self, key: &str, value: &str) {
        if self.get(key).unwrap_or_default() != value {
            self.remove(|other| other == key);
            self.0.extend(format!("{key}={}\n", escape_property(value)).bytes());
        }
    }

    /// Removes the lines of `key`. If there is none, no byte changes.
    pub(crate) fn unset(&mut self, key: &str) {
        if self.lines().iter().any(|line| line.key == key) {
            self.remove(|other| other == key);
        }
    }

    /// Replaces the members.
    pub(crate) fn set_members(&mut self, lines: &Ensemble) {
        let text = lines.to_string();
        self.remove(|key| {
            ["server.", "group.", "weight.", "dynamicConfigFile"].iter().any(|start| key.starts_with(start))
        });
        for (key, value) in text.lines().filter_map(|line| line.split_once('=')) {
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

    /// Removes the lines of the matching keys, with their continuation lines. Afterwards the text ends with a
    /// line break and no open continuation, so that a line can be appended.
    fn remove(&mut self, matches_key: impl Fn(&str) -> bool) {
        let starts: Vec<usize> =
            self.lines().iter().filter(|line| matches_key(&line.key)).map(|line| line.line).collect();
        let bytes = encoding::latin_1(&self.0).into_owned();
        let lines = bytes.split_inclusive(|byte| *byte == b'\n').flat_map(|line| {
            let line = line.strip_suffix(b"\n").unwrap_or(line);
            line.strip_suffix(b"\r").unwrap_or(line).split(|byte| *byte == b'\r')
        });
        let is_continued =
            |line: &[u8]| line.iter().rev().take_while(|byte| **byte == b'\\').count() % 2 == 1;
        let (mut is_removed, mut continues) = (false, false);
        self.0.clear();
        for (number, line) in (1..).zip(lines) {
            is_removed = starts.contains(&number) || is_removed && continues;
            continues = is_continued(line);
            if !is_removed {
                self.0.extend(line.iter().chain(b"\n"));
            }
        }
        if continues && !is_removed {
            self.0.push(b'\n');
        }
    }
}

/// The configuration with the highest version, or the first among equals. Empty ones are ignored.
pub(crate) fn newest<'a>(found: impl Iterator<Item = &'a Ensemble>) -> Option<&'a Ensemble> {
    found.filter(|found| !found.members.is_empty()).min_by_key(|found| std::cmp::Reverse(found.version))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: `--set` could delete an operator's other lines, or be appended to the previous line.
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

    /// Danger: a host that gets its lines from another host's dynamic file opens no TLS port.
    #[test]
    fn members_of_a_dynamic_file_keep_their_tls_ports() {
        let lines = ConfigText(b"server.1=a:1:2;;a:3".into()).dynamic_members("zoo.cfg.dynamic.7");
        let mut text = ConfigText(b"dynamicConfigFile=zoo.cfg.dynamic.7".into());
        text.set_members(&lines);
        assert_eq!(text.get("server.1").as_deref(), Some("a:1:2;;a:3"));
    }
}
