//! Whether zkfast's systemd service can reach the files of its `zoo.cfg`. `check` itself runs outside the
//! service's sandbox, and usually as root.

use super::{diagnosis::Diagnosis, unit_file::UnitFile};
use crate::{
    launch::arguments::Arguments,
    text::{absolute_word, shell_word},
};
use clap::{Args, FromArgMatches};
use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};
use zkfast_config::{Config, Environment, effective::EffectiveValue, java_flags::quoted_words};

const TOPIC: &str = "service";

const DROP_INS: &str = "/etc/systemd/system/zkfast.service.d";

/// The directories that `PrivateTmp` replaces.
const TEMPORARY: [&str; 2] = ["/tmp", "/var/tmp"];

/// The directories that `ProtectHome` hides.
const HOMES: [&str; 3] = ["/home", "/root", "/run/user"];

/// The service that starts with one `zoo.cfg`.
pub(super) struct SystemdService(UnitFile);

impl SystemdService {
    /// The installed `zkfast.service`, if it starts with `config`.
    pub(super) fn of(config: &Path) -> Option<Self> {
        let (unit, config) = (UnitFile::read(Path::new("/"), "zkfast.service")?, config.canonicalize().ok()?);
        let is_config = |word: &String| Path::new(word).canonicalize().is_ok_and(|file| file == config);
        unit.list("ExecStart").iter().any(is_config).then_some(Self(unit))
    }

    /// The environment and the options with which the service starts, regardless of this shell's. The options
    /// of `check` itself take precedence.
    pub(super) fn launch(
        &self,
        config: &Path,
        check_options: &Arguments,
    ) -> Result<(Environment, Arguments), Diagnosis> {
        let variables = self.0.variables().map_err(|file| {
            let what = format!("this user cannot read {file}, which has the variables of zkfast.service");
            Diagnosis::error(TOPIC, what, "Check again as root.")
        })?;
        let expand = |word: String| match word.strip_prefix('$') {
            Some(name) => {
                quoted_words(variables.get(name.trim_matches(['{', '}'])).map_or("", String::as_str))
            }
            None => vec![word],
        };
        let words =
            self.0.list("ExecStart").into_iter().flat_map(expand).filter(|word| word != "start-foreground");
        let parser = Arguments::augment_args(clap::Command::new("zkfast")).args_override_self(true);
        let matches = parser.try_get_matches_from(words.map(OsString::from).chain(check_options.options()));
        // A wrapper may have other options, so this is no error.
        let options = matches.and_then(|matches| Arguments::from_arg_matches(&matches)).map_or_else(
            |_| check_options.clone(),
            |options| Arguments { config: check_options.config.clone(), config_file: None, ..options },
        );
        let mut environment = Environment::default();
        variables.iter().for_each(|(name, value)| environment.set(name, value.into()));
        Ok((environment.with_files_beside(config), options))
    }

    /// An error for each directory of `cfg`, and each file among its `values`, that the service cannot use.
    /// While Apache runs, the owner of the data is not checked, because it changes only at the switch.
    pub(super) fn examine(
        &self,
        config: &Path,
        cfg: &Config,
        values: &[EffectiveValue],
        is_apache_running: bool,
    ) -> Vec<Diagnosis> {
        let directories = super::disk::directories(cfg);
        let beside = ["java.env", "zookeeper-env.sh"].map(|name| config.with_file_name(name));
        let own_files = beside.iter().map(PathBuf::as_path).chain([config]).map(|file| ("the file", file));
        let named = values.iter().map(|value| (value.key.as_str(), Path::new(&value.value)));
        let is_outside = |file: &Path| directories.iter().all(|(_, dir)| !file.starts_with(dir));
        let files = own_files.chain(named.filter(|(_, file)| file.is_absolute()));
        let files = files.filter(|(_, file)| file.is_file() && is_outside(file));
        let mut findings: Vec<_> =
            directories.iter().flat_map(|(key, dir)| self.examine_directory(key, dir)).collect();
        if !is_apache_running {
            findings.extend(directories.iter().filter_map(|(key, dir)| self.unwritable_directory(key, dir)));
        }
        findings.extend(files.flat_map(|(key, file)| self.examine_file(key, file)));
        if findings.is_empty() {
            let what = "checked with the variables of zkfast.service, whose settings admit these paths";
            findings.push(Diagnosis::ok(TOPIC, what));
        }
        let folder = config.parent().filter(|_| cfg.member.reconfig_enabled && cfg.is_distributed());
        findings.extend(folder.filter(|folder| !self.may_write(folder)).map(|folder| {
            let what = format!(
                "reconfigEnabled is true, and zkfast.service cannot write to {}; the members are then kept only \
                 in the data directory",
                folder.display()
            );
            Diagnosis::warning(TOPIC, what, "See docs/reference/packages.md, \"Service settings\".")
        }));
        findings
    }

    fn unwritable_directory(&self, key: &str, dir: &Path) -> Option<Diagnosis> {
        let inner = dir.join("version-2");
        let mut dirs = [dir, &inner].into_iter().filter(|dir| dir.is_dir());
        let (user, dir) = dirs.find_map(|dir| Some((self.denied_user("-w", dir)?, resolved(dir))))?;
        let fix =
            format!("While no server uses it, run: chown -R {}: {}", shell_word(user), absolute_word(&dir));
        Some(Diagnosis::error(TOPIC, format!("the user {user} cannot write to {key} {}", dir.display()), fix))
    }

    fn examine_directory(&self, key: &str, dir: &Path) -> Vec<Diagnosis> {
        let shown = dir.display();
        if dir.is_relative() {
            let what = format!("{key} {shown} is relative, and zkfast.service runs in another directory");
            return vec![Diagnosis::error(TOPIC, what, "Write the absolute path into zoo.cfg.")];
        }
        let mut lines = self.lines_to_see(dir);
        let problem = if lines.is_empty() { "write to" } else { "see" };
        if !self.may_write(dir) {
            let path = dir.to_string_lossy().replace('%', "%%");
            let quote = if path.contains(char::is_whitespace) { "\"" } else { "" };
            lines.push(format!("ReadWritePaths={quote}{path}{quote}"));
        }
        let sandbox = sandbox_error(format!("zkfast.service cannot {problem} {key} {shown}"), &lines);
        let real = resolved(dir);
        let mut parents: Vec<&Path> = real.ancestors().skip(1).filter(|parent| parent.exists()).collect();
        parents.reverse();
        let inaccessible = parents.into_iter().find_map(|parent| {
            let user = self.denied_user("-x", parent)?;
            let what = format!("the user {user} cannot enter {}, which holds {key}", parent.display());
            let fix = format!("To allow it, run: chmod o+x {}", absolute_word(parent));
            Some(Diagnosis::error(TOPIC, what, fix))
        });
        sandbox.into_iter().chain(inaccessible).collect()
    }

    fn examine_file(&self, key: &str, file: &Path) -> Vec<Diagnosis> {
        let shown = file.display();
        let sandbox =
            sandbox_error(format!("zkfast.service cannot see {key} {shown}"), &self.lines_to_see(file));
        let unreadable = self.denied_user("-r", file).map(|user| {
            let fix = "Let that user read the file and enter its directories, or give it a copy.";
            Diagnosis::error(TOPIC, format!("the user {user} cannot read {key} {shown}"), fix)
        });
        sandbox.into_iter().chain(unreadable).collect()
    }

    /// The lines that the unit needs to see `path`.
    fn lines_to_see(&self, path: &Path) -> Vec<String> {
        let is_bound =
            is_below(path, self.mount_points("BindPaths").chain(self.mount_points("BindReadOnlyPaths")));
        let hides_homes = match self.0.value("ProtectHome") {
            Some("read-only") => false,
            Some("tmpfs") => !is_bound,
            _ => self.0.is_on("ProtectHome"),
        };
        let hides_temporary = self.0.is_on("PrivateTmp") && !is_bound;
        let temporary = (hides_temporary && is_below(path, TEMPORARY)).then_some("PrivateTmp=no");
        let homes = (hides_homes && is_below(path, HOMES)).then_some("ProtectHome=read-only");
        temporary.into_iter().chain(homes).map(str::to_owned).collect()
    }

    /// Whether `dir` is writable once it is visible.
    fn may_write(&self, dir: &Path) -> bool {
        let is_protected = self.0.value("ProtectSystem") == Some("strict")
            || self.0.is_on("ProtectHome") && is_below(dir, HOMES);
        let below = |key: &str, parent: &'static str| {
            self.0.list(key).into_iter().map(move |name| Path::new(parent).join(name))
        };
        let listed = self.0.list("ReadWritePaths").into_iter();
        let mut writable = listed
            .map(|word| PathBuf::from(word.trim_start_matches(['-', '+'])))
            .chain(self.mount_points("BindPaths"))
            .chain(below("StateDirectory", "/var/lib"))
            .chain(below("LogsDirectory", "/var/log"));
        !is_protected || writable.any(|parent| resolved(dir).starts_with(resolved(&parent)))
    }

    /// The mount points of `key`, whose words have the form `SOURCE[:TARGET[:OPTIONS]]`.
    fn mount_points(&self, key: &str) -> impl Iterator<Item = PathBuf> {
        self.0
            .list(key)
            .into_iter()
            .filter_map(|word| word.trim_start_matches('-').split(':').take(2).last().map(PathBuf::from))
    }

    /// The service's user, if `test CONDITION PATH` fails as that user. `None` unless this process is root.
    fn denied_user(&self, condition: &str, path: &Path) -> Option<&str> {
        let user = self.0.value("User").filter(|_| rustix::process::geteuid().is_root())?;
        let group = self.0.value("Group").unwrap_or(user);
        let mut command = Command::new("setpriv");
        command.args(["--reuid", user, "--regid", group, "--init-groups", "--", "test", condition]).arg(path);
        let output = command.stdin(Stdio::null()).output().ok()?;
        // setpriv has the same exit code for its own errors, but prints them.
        (output.status.code() == Some(1) && output.stderr.is_empty()).then_some(user)
    }
}

/// The warnings for data in a temporary or home directory. If the server runs as the service (`is_service`),
/// [`SystemdService::examine`] covers home directories.
pub(super) fn unsuitable_directories(cfg: &Config, is_service: bool) -> Vec<Diagnosis> {
    let examine = |(key, dir): (&str, &Path)| {
        let (problem, fix) = if is_below(dir, TEMPORARY) {
            (
                "a temporary directory: a reboot or a cleaner can delete it, and zkfast.service hides it by default",
                "Move it while the server is stopped, for example to /var/lib/zookeeper-data.",
            )
        } else if !is_service && is_below(dir, HOMES) {
            (
                "a home directory, which zkfast.service cannot see",
                "If you switch to that service, check its zoo.cfg, and run the fix that check prints.",
            )
        } else {
            return None;
        };
        Some(Diagnosis::warning(TOPIC, format!("{key} {} is in {problem}", dir.display()), fix))
    };
    super::disk::directories(cfg).into_iter().filter_map(examine).collect()
}

/// The error `what`, with a command that adds `lines` to the unit as a drop-in. `None` without lines.
fn sandbox_error(what: String, lines: &[String]) -> Option<Diagnosis> {
    let words = Vec::from_iter(lines.iter().map(|line| shell_word(line))).join(" ");
    let fix = format!(
        "To allow it, run: mkdir -p {DROP_INS} && printf '%s\\n' '' '[Service]' {words} >> {DROP_INS}/paths.conf \
         && systemctl daemon-reload"
    );
    (!lines.is_empty()).then(|| Diagnosis::error(TOPIC, what, fix))
}

/// Whether `path`, or the place that its links lead to, is below one of `parents`.
pub(super) fn is_below(path: &Path, parents: impl IntoIterator<Item = impl AsRef<Path>>) -> bool {
    let real = resolved(path);
    parents.into_iter().any(|parent| path.starts_with(&parent) || real.starts_with(&parent))
}

pub(super) fn resolved(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}
