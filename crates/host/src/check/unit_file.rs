//! Reads the `[Service]` section of a systemd unit with its drop-ins, by the rules of systemd.unit(5).
//!
//! It reads the files, so it also works before `systemctl daemon-reload`, and while an image is built.

use std::{collections::BTreeMap, fs, io::ErrorKind, path::Path, str::Chars};
use zkfast_config::java_flags::quoted_words;

/// A file hides those of the same name in the directories that follow.
const DIRECTORIES: [&str; 6] = [
    "etc/systemd/system.control",
    "etc/systemd/system",
    "run/systemd/system",
    "usr/local/lib/systemd/system",
    "usr/lib/systemd/system",
    "lib/systemd/system",
];

/// Keys and values, in the order in which they apply.
pub(super) struct UnitFile(Vec<(String, String)>);

impl UnitFile {
    /// The unit `name` of the system below `root`, if it is installed.
    pub(super) fn read(root: &Path, name: &str) -> Option<Self> {
        let directories = DIRECTORIES.map(|dir| root.join(dir));
        let unit = directories.iter().find_map(|dir| fs::read_to_string(dir.join(name)).ok())?;
        let folder = Path::new(name).with_added_extension("d");
        let entries = directories.iter().rev().flat_map(|dir| fs::read_dir(dir.join(&folder)));
        let drop_ins: BTreeMap<_, _> =
            entries.flatten().flatten().map(|entry| (entry.file_name(), entry.path())).collect();
        let drop_ins = drop_ins.values().filter(|file| file.extension().is_some_and(|end| end == "conf"));
        let texts = [unit].into_iter().chain(drop_ins.flat_map(fs::read_to_string));
        Some(Self(texts.flat_map(|text| service_section(&text)).collect()))
    }

    /// The last value of `key`, unless it is empty.
    pub(super) fn value(&self, key: &str) -> Option<&str> {
        self.values(key).last().filter(|value| !value.is_empty())
    }

    /// Whether a switch is set to anything but false.
    pub(super) fn is_on(&self, key: &str) -> bool {
        let is_off =
            |value: &str| ["0", "no", "false", "off"].iter().any(|off| off.eq_ignore_ascii_case(value));
        self.value(key).is_some_and(|value| !is_off(value))
    }

    /// The words of all values of `key`. An empty value drops those before it.
    pub(super) fn list(&self, key: &str) -> Vec<String> {
        let mut words = Vec::new();
        for value in self.values(key) {
            if value.is_empty() {
                words.clear();
            }
            words.extend(quoted_words(&value.replace("%%", "%")));
        }
        words
    }

    /// The variables of the service. Those of its files override those of the unit.
    ///
    /// # Errors
    /// The name of a file that exists and cannot be read.
    pub(super) fn variables(&self) -> Result<BTreeMap<String, String>, String> {
        let split =
            |word: &String| word.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
        let mut variables: BTreeMap<_, _> = self.list("Environment").iter().filter_map(split).collect();
        for file in self.list("EnvironmentFile") {
            let file = file.trim_start_matches('-');
            match fs::read(file) {
                Ok(bytes) => variables.extend(assignments(&String::from_utf8_lossy(&bytes))),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(_) => return Err(file.to_owned()),
            }
        }
        Ok(variables)
    }

    fn values(&self, key: &str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(own, _)| own == key).map(|(_, value)| value.as_str())
    }
}

fn service_section(text: &str) -> Vec<(String, String)> {
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';'])).collect();
    let (mut is_inside, mut pairs) = (false, Vec::new());
    for line in lines.join("\n").replace("\\\n", " ").lines() {
        if line.starts_with('[') {
            is_inside = line == "[Service]";
        } else if let Some((key, value)) = line.split_once('=').filter(|_| is_inside) {
            pairs.push((key.trim().to_owned(), value.trim().to_owned()));
        }
    }
    pairs
}

/// The variables in an `EnvironmentFile` (systemd.exec(5)). It is not a script: systemd expands nothing, and
/// ignores a line that begins with `export`.
fn assignments(text: &str) -> Vec<(String, String)> {
    let (mut rest, mut found) = (text, Vec::new());
    while !rest.is_empty() {
        let (line, next) = rest.split_once('\n').unwrap_or((rest, ""));
        let Some((name, _)) = line.split_once('=').filter(|_| !line.trim_start().starts_with(['#', ';']))
        else {
            rest = next;
            continue;
        };
        let mut chars = rest[name.len() + 1..].trim_start_matches([' ', '\t']).chars();
        let value = parse_value(&mut chars);
        rest = chars.as_str();
        if !name.trim().contains(char::is_whitespace) {
            found.push((name.trim().to_owned(), value));
        }
    }
    found
}

/// Takes a value up to the end of its line. Quotes count only at its start, and may span lines.
fn parse_value(chars: &mut Chars<'_>) -> String {
    let (mut value, mut quote) = (String::new(), None);
    while let Some(char) = chars.next() {
        match (char, quote) {
            (_, Some(open)) if char == open => quote = None,
            ('"' | '\'', None) if value.is_empty() => quote = Some(char),
            ('\n', None) => break,
            ('\\', None | Some('"')) => value.extend(chars.next().filter(|next| *next != '\n')),
            _ => value.push(char),
        }
    }
    value.trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: `check` counts on a flag that the service does not get, or misses one that it gets.
    #[test]
    fn environment_file_is_read_as_systemd_reads_it() {
        let text = "# A=1\nB = -Da=1 -Db=$C\r\nexport D=4\nE=\"x\ny\"\nnoise\nF=a\\\n b\nG='\\'";
        let found = assignments(text).into_iter().map(|(name, value)| format!("{name}:{value}"));
        assert_eq!(Vec::from_iter(found), ["B:-Da=1 -Db=$C", "E:x\ny", "F:a b", "G:\\"]);
    }

    /// Danger: `check` accepts a directory because of a line that systemd ignores or has overridden.
    #[test]
    fn drop_ins_apply_in_systemd_s_order() {
        let root = tempfile::tempdir().expect("a directory");
        for (file, text) in [
            ("lib/systemd/system/a.service", "[Service]\nOn=yes\nOff=yes\nList=/dropped\n[Install]\nOn=no"),
            ("lib/systemd/system/a.service.d/2.conf", "[Service]\nList=/hidden"),
            ("etc/systemd/system/a.service.d/2.conf", "[Service]\r\nList = /b \\\r\n# x\r\n \"/c 5%%\"\r\n"),
            ("run/systemd/system/a.service.d/1.conf", "List=/outside\n[Service]\nList=\nList=/a\nOff=False"),
            ("etc/systemd/system/a.service.d/3.conf~", "[Service]\nList=/backup"),
        ] {
            let file = root.path().join(file);
            fs::create_dir_all(file.parent().expect("a parent")).expect("a directory");
            fs::write(file, text).expect("a file");
        }
        let unit = UnitFile::read(root.path(), "a.service").expect("the unit");
        assert_eq!(unit.list("List"), ["/a", "/b", "/c 5%"]);
        assert_eq!(["On", "Off", "Unset"].map(|key| unit.is_on(key)), [true, false, false]);
    }
}
