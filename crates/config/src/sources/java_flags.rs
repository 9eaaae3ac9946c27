//! System properties: the `-Dname=value` flags in the variables from which Java takes its options (row O3, O108).
//!
//! Of two definitions the later one counts, in the order in which Java sees them: `JAVA_TOOL_OPTIONS`,
//! `JDK_JAVA_OPTIONS`, `SERVER_JVMFLAGS`, `JVMFLAGS`, `_JAVA_OPTIONS`. The JVM's other options have no
//! effect, and are kept only to be reported.

use std::{
    collections::BTreeMap,
    fs, mem,
    path::{Path, PathBuf},
};

use crate::{
    keys::{self, Treatment, Way},
    sources::{environment::Environment, secrets::key_without_secret, shell},
};

/// A larger file is assumed not to hold Java's options.
const OPTION_FILE_BYTES_MAX: u64 = 1 << 20;

/// The starts of the properties that many hosts set for all Java programs.
const HOST_WIDE_PREFIXES: [&str; 3] = ["javax.", "java.security.krb5.", "java.net.preferIPv4"];

/// The options of the `java` launcher whose value is the next word.
pub(super) const OPTIONS_WITH_VALUE: [&str; 13] = [
    "-cp",
    "-classpath",
    "--class-path",
    "-p",
    "--module-path",
    "--upgrade-module-path",
    "--add-modules",
    "--limit-modules",
    "--add-exports",
    "--add-opens",
    "--add-reads",
    "--patch-module",
    "--enable-native-access",
];

/// A property's value or an option of the JVM, with its source.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Flag {
    value: String,
    /// The variable, or the file that set it.
    origin: PathBuf,
}

/// The `-D` flags in effect, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JavaFlags {
    properties: BTreeMap<String, Flag>,
    /// The words that define no property, in order.
    options: Vec<Flag>,
    warnings: Vec<String>,
    /// A message and the flags, for each variable that holds server flags and that zkfast does not read.
    unread: Vec<(String, Vec<String>)>,
}

impl JavaFlags {
    /// The flags in `environment`. `ZOO_DATADIR_AUTOCREATE_DISABLE` is one more, as in `zkServer.sh` (row O108).
    pub fn of(environment: &Environment) -> Self {
        Self::with_variable(environment, "SERVER_JVMFLAGS", &environment.image_flags)
    }

    /// The flags that `zkCli.sh` gives its JVM.
    pub fn of_client(environment: &Environment) -> Self {
        Self::with_variable(environment, "CLIENT_JVMFLAGS", &[])
    }

    /// `role_flags` is `SERVER_JVMFLAGS` or `CLIENT_JVMFLAGS`.
    fn with_variable(environment: &Environment, role_flags: &str, image_flags: &[(String, String)]) -> Self {
        let mut flags = Self { warnings: environment.warnings().to_vec(), ..Self::default() };
        let mut read_variables = Vec::new();
        // In the container image. These texts already lack the flags that another variable overrides.
        for (name, text) in image_flags {
            read_variables.push(name.as_str());
            flags.add_words(&environment.origin(name), &plain_words(text));
        }
        let mut add_variable = |name, split: fn(&str) -> Vec<String>| {
            read_variables.push(name);
            let text = environment.get(name).unwrap_or_default().to_string_lossy();
            let mut words = split(&text);
            // These two variables carry the image's own value of the property, which must stay.
            if let Some(property) = environment.overridden_flag
                && !["ZKFAST_DEFAULT_FLAGS", "CLIENT_JVMFLAGS"].contains(&name)
            {
                let start = format!("-D{property}=");
                words.retain(|word| !word.starts_with(&start));
            }
            flags.add_words(&environment.origin(name), &words);
        };
        // Defaults of the container image. A `java.env` may overwrite any of Java's own variables.
        add_variable("ZKFAST_DEFAULT_FLAGS", plain_words);
        add_variable("JAVA_TOOL_OPTIONS", quoted_words);
        add_variable("JDK_JAVA_OPTIONS", quoted_words);
        if environment.get("ZOO_DATADIR_AUTOCREATE_DISABLE").is_some() {
            let words = |_: &str| vec!["-Dzookeeper.datadir.autocreate=false".to_owned()];
            add_variable("ZOO_DATADIR_AUTOCREATE_DISABLE", words);
        }
        add_variable(role_flags, plain_words);
        add_variable("JVMFLAGS", plain_words);
        add_variable("_JAVA_OPTIONS", quoted_words);
        flags.find_unread(environment, &read_variables);
        flags
    }

    /// Notes each variable that holds flags for a server, but is not among the `read_variables`.
    fn find_unread(&mut self, environment: &Environment, read_variables: &[&str]) {
        let others = environment.except(read_variables);
        for (name, file, value) in others.filter(|(name, ..)| !name.contains("CLIENT")) {
            let mut words = quoted_words(&value);
            let files = words.iter().filter_map(|word| option_file(word)).filter(|file| {
                fs::metadata(file).is_ok_and(|found| found.is_file() && found.len() < OPTION_FILE_BYTES_MAX)
            });
            let in_files: Vec<_> = files.flat_map(fs::read_to_string).collect();
            let lines = in_files.iter().flat_map(|text| text.lines());
            words.extend(lines.filter(|line| !line.starts_with('#')).flat_map(quoted_words));
            words.retain(|word| self.lacks_server_flag(word, environment));
            if words.is_empty() {
                continue;
            }
            let names = words.iter().filter_map(|word| Some(key_without_secret(word.split_once('=')?.0)));
            let names = names.collect::<Vec<_>>().join(", ");
            let file = file.map(|file| format!(" in {}", file.display())).unwrap_or_default();
            let message = format!(
                "{name}{file} holds flags for a ZooKeeper server, but zkfast does not read it: {names}. \
                 Add them to SERVER_JVMFLAGS, in the environment or in java.env beside zoo.cfg. If they are \
                 for another program, unset {name} for zkfast."
            );
            self.unread.push((message, words));
        }
    }

    /// Whether `word` is a flag that would affect Apache, and for which this server has no equivalent.
    fn lacks_server_flag(&self, word: &str, environment: &Environment) -> bool {
        let Some((name, value)) = word.strip_prefix("-D").and_then(|flag| flag.split_once('=')) else {
            return false;
        };
        let affects_apache = match name.strip_prefix("zookeeper.") {
            Some(key) if key == keys::FRAME_LIMIT || keys::in_java(key).is_some() => false,
            // A line overrides the flag in Apache too.
            Some(key) if environment.lines.contains_key(key) => false,
            Some(key) => !matches!(keys::in_flag(key), Some((Treatment::Moot, _) | (_, Way::File))),
            None if HOST_WIDE_PREFIXES.iter().any(|start| name.starts_with(start)) => false,
            None => {
                name == keys::FRAME_LIMIT || keys::in_java(name).is_some_and(|how| how != Treatment::Moot)
            }
        };
        let line = environment.lines.get(name).map(String::as_str).filter(|_| name == keys::FRAME_LIMIT);
        // `check` makes a relative path absolute when it copies a flag.
        let is_same = |own: &str| own == value || !value.is_empty() && Path::new(own).ends_with(value);
        affects_apache && !self.get(name).or(line).is_some_and(is_same)
    }

    /// The same flags, with only those properties whose name and value pass `is_kept`.
    pub fn retaining(&self, is_kept: impl Fn(&str, &str) -> bool) -> Self {
        let mut flags = self.clone();
        flags.properties.retain(|name, flag| is_kept(name, &flag.value));
        flags
    }

    /// For each variable that holds server flags and is not read, such as `KAFKA_OPTS`: a message without
    /// values, and the flags as `-Dname=value`.
    pub fn unread(&self) -> &[(String, Vec<String>)] {
        &self.unread
    }

    /// The flags in `CLIENT_JVMFLAGS` alone. The other variables may name a server's stores under the same
    /// keys.
    pub fn of_client_variable(environment: &Environment) -> Self {
        let (mut flags, name) = (Self::default(), "CLIENT_JVMFLAGS");
        let text = environment.get(name).unwrap_or_default().to_string_lossy();
        flags.add_words(&environment.origin(name), &plain_words(&text));
        flags
    }

    /// Parses the values of `SERVER_JVMFLAGS` and `JVMFLAGS`.
    pub fn parse(server: &str, jvm: &str) -> Self {
        let mut flags = Self::default();
        flags.add_words(Path::new("SERVER_JVMFLAGS"), &plain_words(server));
        flags.add_words(Path::new("JVMFLAGS"), &plain_words(jvm));
        flags
    }

    pub(super) fn add_words(&mut self, origin: &Path, words: &[String]) {
        let mut is_value = false;
        // A word that is not a flag itself may still expand to any flags.
        for word in words.iter().filter(|word| !word.starts_with("-D")) {
            let follows_option = mem::replace(&mut is_value, OPTIONS_WITH_VALUE.contains(&word.as_str()));
            let problem = match option_file(word) {
                Some(file) => format!("the file {file} is not read"),
                None if word.contains(shell::UNKNOWN) => {
                    "a part of it is the output of a command, which is not run".to_owned()
                }
                None if follows_option => continue,
                None => {
                    self.options.push(Flag { value: word.clone(), origin: origin.to_owned() });
                    continue;
                }
            };
            self.warnings.push(format!(
                "{}: {problem}. Flags in there do nothing: write them into the variable itself.",
                origin.display()
            ));
        }
        for definition in words.iter().filter_map(|word| word.strip_prefix("-D")) {
            let (name, value) = definition.split_once('=').unwrap_or((definition, ""));
            if definition.contains(shell::UNKNOWN) {
                self.warnings.push(format!(
                    "{}: the value of -D{name} is the output of a command, which is not run: the flag does nothing. Write the \
                     value itself.",
                    origin.display()
                ));
                continue;
            }
            self.define(name, value, origin);
        }
    }

    /// Sets a property. `origin` is the variable or file that defines it.
    pub fn define(&mut self, name: &str, value: &str, origin: &Path) {
        self.properties.insert(name.to_owned(), Flag { value: value.to_owned(), origin: origin.to_owned() });
    }

    /// These flags, with `value` for the property `name` unless it is set.
    pub fn assuming(mut self, name: &str, value: &str) -> Self {
        self.properties
            .entry(name.to_owned())
            .or_insert(Flag { value: value.to_owned(), origin: PathBuf::new() });
        self
    }

    /// Value of the system property with this full name.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.properties.get(name).map(|flag| flag.value.as_str())
    }

    /// All names and values with the variable or file that has them, in order of the name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str, &Path)> {
        self.properties.iter().map(|(name, flag)| (name.as_str(), flag.value.as_str(), flag.origin.as_path()))
    }

    /// The JVM's own options, such as `-Xmx1g`, each with the variable or file that has it.
    pub fn options(&self) -> impl Iterator<Item = (&str, &Path)> {
        self.options.iter().map(|option| (option.value.as_str(), option.origin.as_path()))
    }

    /// Warnings about flags that could not be parsed.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }
}

/// The file from which Java takes further options, if `word` names one.
fn option_file(word: &str) -> Option<&str> {
    word.strip_prefix('@').or(word.strip_prefix("-XX:VMOptionsFile="))
}

/// Splits at white space, as the unquoted variable in `zkServer.sh` is split.
fn plain_words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

/// Splits at white space outside quotes. Java splits its own variables, such as `JAVA_TOOL_OPTIONS`, this
/// way.
pub fn quoted_words(text: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut quote = None;
    for char in text.chars() {
        match (quote, char) {
            (Some(open), _) if open == char => quote = None,
            (None, '\'' | '"') => quote = Some(char),
            (None, _) if char.is_whitespace() => words.push(String::new()),
            _ => words.last_mut().expect("one at least").push(char),
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(flags: &JavaFlags) -> Vec<(&str, &str)> {
        flags.iter().map(|(name, value, _)| (name, value)).collect()
    }

    #[test]
    fn definitions_are_parsed_and_other_flags_ignored() {
        let flags =
            JavaFlags::parse("-Xmx1000m -Djute.maxbuffer=5 -Da", "  -Djute.maxbuffer=0x400000\t-Dz.b=c=d ");
        assert_eq!(all(&flags), [("a", ""), ("jute.maxbuffer", "0x400000"), ("z.b", "c=d")]);
    }

    /// The order was verified against OpenJDK 17.
    #[test]
    fn every_variable_counts_in_java_s_order() {
        let variables = [
            ("_JAVA_OPTIONS", "-De=5"),
            ("JVMFLAGS", "-Dd=4 -De=4"),
            ("SERVER_JVMFLAGS", "-Dc=3 -Dd=3 -De=3"),
            ("JDK_JAVA_OPTIONS", "-Db='2 2' -Dc=2 -Dd=2 -De=2"),
            ("JAVA_TOOL_OPTIONS", "-Da=\"1 1\" -Db=1 -Dc=1 -Dd=1 -De=1"),
        ];
        for count in 1..=variables.len() {
            let flags = JavaFlags::of(&Environment::of(&variables[variables.len() - count..]));
            let expected = [("a", "1 1"), ("b", "2 2"), ("c", "3"), ("d", "4"), ("e", "5")];
            assert_eq!(all(&flags)[..count], expected[..count]);
        }
        let flags = JavaFlags::of(&Environment::of(&[("ZOO_DATADIR_AUTOCREATE_DISABLE", "1")]));
        assert_eq!(all(&flags), [("zookeeper.datadir.autocreate", "false")]);
    }

    /// Danger: a required login is lost without a warning; or the flags of another program make `check` fail.
    #[test]
    fn unread_variable_is_named_if_it_holds_server_flags() {
        for (name, value, is_named) in [
            ("KAFKA_OPTS", "-Xmx1g -Dzookeeper.sessionRequireClientSASLAuth=true", true),
            ("JAVA_OPTS", "'-Djava.security.auth.login.config=/hidden'", true),
            ("EXTRA_ARGS", "-Dzookeeper.laterKey=hidden", true),
            ("EXTRA_ARGS", "-Djute.maxbuffer=6", true),
            ("EXTRA_ARGS", "-Djute.maxbuffer=5", false),
            ("JAVA_OPTS", "-Dzookeeper.jute.maxbuffer=6 -Dzookeeper.tickTime=1", false),
            ("SERVER_JVMFLAGS", "-Djute.maxbuffer=6", false),
            ("CLIENT_JVMFLAGS", "-Dzookeeper.ssl.keyStore.password=hidden", false),
            (
                "JAVA_OPTS",
                "-Dzookeeper.log.dir=/l -Djava.net.preferIPv4Stack=true -Djavax.net.ssl.trustStore=/t",
                false,
            ),
        ] {
            let flags = JavaFlags::of(&Environment::of(&[(name, value), ("JVMFLAGS", "-Djute.maxbuffer=5")]));
            let text = String::from_iter(flags.unread().iter().map(|(message, _)| message.as_str()));
            assert!(text.starts_with(name) == is_named && !text.contains("hidden"), "{name}={value}: {text}");
        }
    }

    #[test]
    fn command_substitution_is_reported() {
        let flags = JavaFlags::of(&Environment::of(&[("JVMFLAGS", "-Da=1 -Db=x\u{fffc} -Dc=3")]));
        assert_eq!(all(&flags), [("a", "1"), ("c", "3")]);
        assert!(flags.warnings()[0].contains("-Db "), "{:?}", flags.warnings());
        for (text, word) in [("\u{fffc}", "output of a command"), ("-Xmx1g @/etc/zk.args", "/etc/zk.args")] {
            let flags = JavaFlags::of(&Environment::of(&[("JVMFLAGS", text)]));
            assert!(flags.warnings()[0].contains(word), "{text}: {:?}", flags.warnings());
        }
    }
}
