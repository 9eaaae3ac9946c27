//! A server's environment: the variables of its process, as modified by `zookeeper-env.sh` and `java.env` beside
//! `zoo.cfg`, as for `zkServer.sh` (row O108).

use std::{
    collections::BTreeMap,
    ffi::{OsStr, OsString},
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use crate::sources::{properties, shell, small_file::read_small_file};
use zkfast_text::encoding;

/// Files that `zkEnv.sh` reads, in its order.
const FILES: [&str; 2] = ["zookeeper-env.sh", "java.env"];

/// Words that indicate that a skipped statement may affect the server. `JVMFLAGS` also matches `SERVER_JVMFLAGS`.
const RELEVANT_WORDS: [&str; 7] = [
    "JVMFLAGS",
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "_JAVA_OPTIONS",
    "ZOOPIDFILE",
    "ZOO_LOG_DIR",
    "ZOO_DATADIR",
];

/// Variables by name, and warnings about unsupported statements in the files.
#[derive(Clone, Debug, Default)]
pub struct Environment {
    variables: BTreeMap<String, OsString>,
    /// Which file set a variable last.
    set_by: BTreeMap<String, PathBuf>,
    warnings: Vec<String>,
    /// The file `environment` of Debian's package, which has no effect here, and its variables.
    debian_file: PathBuf,
    debian_variables: BTreeMap<String, String>,
    /// The lines of `zoo.cfg`. A flag that is not read does not matter if a line sets its key.
    pub(super) lines: BTreeMap<String, String>,
    /// In the container image: variables such as `KAFKA_OPTS`, each with those of its flags that apply.
    pub image_flags: Vec<(String, String)>,
    /// In the container image: a property that Java's own variables must not set.
    pub overridden_flag: Option<&'static str>,
}

impl Environment {
    /// The process environment, without reading any file.
    pub fn of_process() -> Self {
        let variables =
            std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value))).collect();
        Self { variables, ..Self::default() }
    }

    /// Sets a variable, as one of Apache's scripts would have.
    pub fn set(&mut self, name: &str, value: OsString) {
        self.variables.insert(name.to_owned(), value);
    }

    /// Applies the environment files in the directory of `config`.
    pub fn with_files_beside(mut self, config: &Path) -> Self {
        let dir = config.parent().unwrap_or(Path::new(""));
        // Apache's scripts set these variables first, and the files use them to build paths.
        let program = std::env::current_exe().ok();
        for (name, file) in [("ZOOCFGDIR", std::path::absolute(config).ok()), ("ZOOBINDIR", program)] {
            if let Some(directory) = file.as_deref().and_then(Path::parent) {
                self.variables.entry(name.to_owned()).or_insert_with(|| directory.into());
            }
        }
        for file in FILES.map(|name| dir.join(name)) {
            match fs::read(&file) {
                // Bash discards NUL bytes, so Apache's scripts obey UTF-16 without a byte-order mark.
                Ok(bytes) => self.read(&file, &encoding::text(&bytes).replace('\0', "")),
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
                Err(error) => {
                    self.warnings.push(format!("cannot read {}, so it sets nothing: {error}", file.display()))
                }
            }
        }
        self.debian_file = dir.join("environment");
        let debian_script = fs::read(&self.debian_file).unwrap_or_default();
        shell::assign(&encoding::text(&debian_script), &mut self.debian_variables);
        let lines = properties::parse(&read_small_file(config).unwrap_or_default()).unwrap_or_default();
        self.lines = lines.into_iter().map(|line| (line.key, line.value)).collect();
        self
    }

    /// The name, file and value of each variable that is not `skipped`, and of each one in Debian's file.
    pub(crate) fn except(&self, skipped: &[&str]) -> impl Iterator<Item = (&str, Option<&PathBuf>, String)> {
        let own = self.texts().filter(|(name, _)| !skipped.contains(name));
        let debian = self.debian_variables.iter();
        own.map(|(name, value)| (name, self.set_by.get(name), value))
            .chain(debian.map(|(name, value)| (&**name, Some(&self.debian_file), value.clone())))
    }

    pub fn texts(&self) -> impl Iterator<Item = (&str, String)> {
        self.variables.iter().map(|(name, value)| (&**name, value.to_string_lossy().into_owned()))
    }

    /// The environment without the results of the container image's translation.
    pub fn without_image_flags(&self) -> Self {
        let mut original = Self { image_flags: Vec::new(), overridden_flag: None, ..self.clone() };
        original.variables.remove("ZKFAST_DEFAULT_FLAGS");
        original
    }

    /// Applies the assignments in `script`. Warns of each unsupported statement that may affect the server.
    fn read(&mut self, file: &Path, script: &str) {
        let before: BTreeMap<_, _> = self.texts().map(|(name, value)| (name.to_owned(), value)).collect();
        let mut after = before.clone();
        for skipped in shell::assign(script, &mut after) {
            // Another file may set anything.
            let reads_file = skipped
                .text
                .split([' ', '\t', '\n', ';', '&', '|', '('])
                .any(|word| [".", "source", "eval"].contains(&word));
            // A variable of any name may end up among the flags.
            let is_used = |name: &str| {
                [format!("${name}"), format!("${{{name}")].iter().any(|used| script.contains(used))
            };
            if reads_file
                || skipped.text.contains("-D")
                || skipped.assigned().any(is_used)
                || RELEVANT_WORDS.iter().any(|word| skipped.text.contains(word))
            {
                // The warning omits the values, which may be secrets.
                let first = skipped.text.lines().next().unwrap_or_default();
                let first = first.split_inclusive('=').next().unwrap_or_default();
                self.warnings.push(format!(
                    "{}:{}: only assignments are read, so '{first}...' does nothing. Flags that the server needs can stand in \
                     JVMFLAGS, or as plain lines here.",
                    file.display(),
                    skipped.line
                ));
            }
        }
        self.variables.retain(|name, _| after.contains_key(name));
        for (name, value) in after.into_iter().filter(|(name, value)| before.get(name) != Some(value)) {
            self.set_by.insert(name.clone(), file.to_owned());
            self.variables.insert(name, value.into());
        }
    }

    /// The value of a variable, unless it is empty. It contains `shell::UNKNOWN` where only a shell could
    /// compute it.
    pub fn get(&self, name: &str) -> Option<&OsStr> {
        let value = self.variables.get(name)?;
        (!value.is_empty()).then_some(value.as_os_str())
    }

    /// A directory or file that a variable names.
    pub fn path(&self, name: &str) -> Option<PathBuf> {
        self.get(name).filter(|value| !value.to_string_lossy().contains(shell::UNKNOWN)).map(PathBuf::from)
    }

    /// Where the value of a variable comes from, for the operator who must correct it: a file, or the variable itself.
    pub(crate) fn origin(&self, name: &str) -> PathBuf {
        self.set_by.get(name).cloned().unwrap_or_else(|| name.into())
    }

    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// An environment with only these variables.
    pub fn of(variables: &[(&str, &str)]) -> Self {
        let variables = variables.iter().map(|(name, value)| ((*name).to_owned(), value.into()));
        Self { variables: variables.collect(), ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a security flag is silently lost because it is set indirectly.
    #[test]
    fn flags_that_come_by_another_variable_or_file_are_read_or_warned_of() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let read = |script: &str| {
            fs::write(dir.path().join("java.env"), script).expect("a file");
            Environment::default().with_files_beside(&dir.path().join("zoo.cfg"))
        };
        for script in [
            "[ -f ./more ] && . ./more",
            "if [ -f more ]; then source more; fi",
            "if true; then X=-Da=1; fi",
            "if true; then X+=1; fi\nJVMFLAGS=-Da=${X}",
        ] {
            assert_eq!(read(script).warnings().len(), 1, "{script}");
        }
        assert_eq!(read("X\0=\0/\0a\0\n\0").path("X"), Some("/a".into()), "UTF-16 without a mark");
        assert_eq!(read("X=$ZOOCFGDIR Y=$X/logs").path("Y"), Some(dir.path().join("logs")));
    }

    /// O108. Danger: the flags of a server migrated from Apache are silently lost.
    #[test]
    fn files_beside_zoo_cfg_are_read_in_the_order_of_zk_env_sh() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).expect("a file");
        write("zookeeper-env.sh", "export SERVER_JVMFLAGS=-Da=1\nZOO_LOG_DIR=/logs\n[ -f x ] && LANG=C\n");
        write(
            "java.env",
            "\u{feff}export JVMFLAGS=\"-Db=2 $JVMFLAGS $SERVER_JVMFLAGS\"\r\nif x; then JVMFLAGS=y; fi\n",
        );
        let environment = Environment::of(&[("JVMFLAGS", "-Dc=3"), ("ZOO_LOG_DIR", "/old"), ("HOME", "/h")])
            .with_files_beside(&dir.path().join("zoo.cfg"));
        let get = |name: &str| environment.get(name).map(|value| value.to_string_lossy().into_owned());
        assert_eq!(get("JVMFLAGS").as_deref(), Some("-Db=2 -Dc=3 -Da=1"));
        assert_eq!((get("ZOO_LOG_DIR").as_deref(), get("HOME").as_deref()), (Some("/logs"), Some("/h")));
        assert_eq!(environment.origin("JVMFLAGS"), dir.path().join("java.env"));
        assert_eq!(environment.origin("HOME"), Path::new("HOME"));
        let [warning] = environment.warnings() else { panic!("{:?}", environment.warnings()) };
        assert!(warning.contains("java.env:2: ") && warning.contains("if x"), "{warning}");
        let alone = Environment::of(&[("A", "1")]).with_files_beside(Path::new("/nowhere/zoo.cfg"));
        assert!(alone.warnings().is_empty() && alone.get("A").is_some());
    }
}
