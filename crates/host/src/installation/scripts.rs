//! Detects that the program was called by the name of one of Apache's scripts, such as through a link
//! `bin/zkCli.sh`, and finds that installation's directories and environment.

use crate::container;
use std::{
    env,
    ffi::{OsStr, OsString},
    fs,
    path::{Path, PathBuf},
};
use zkfast_config::{Environment, JavaFlags, sasl::JAAS_KEY};

/// The most symbolic links to follow in search of an installation. The kernel has the same limit.
const LINKS_MAX: usize = 40;

/// The first argument of a server that `zkServer.sh` starts. It has no effect, but watchdogs search the process list for it.
pub const MAIN_CLASS: &str = "org.apache.zookeeper.server.quorum.QuorumPeerMain";

/// A script that the program stands in for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Script {
    Server,
    Cli,
    Cleanup,
    Initialize,
}

impl Script {
    /// The script that this path names. Distributions drop the `.sh`.
    pub fn named(program: &Path) -> Option<Self> {
        let name = program.file_name()?.to_str()?;
        match name.strip_suffix(".sh").unwrap_or(name) {
            "zkServer" => Some(Self::Server),
            "zkCli" => Some(Self::Cli),
            "zkCleanup" => Some(Self::Cleanup),
            "zkServer-initialize" => Some(Self::Initialize),
            _ => None,
        }
    }

    /// The script whose name this process was called by.
    pub fn of_process() -> Option<Self> {
        Self::named(env::args_os().next()?.as_ref())
    }

    /// The zkfast command that does the script's job. `None` for `zkServer.sh`, whose first argument is the
    /// command.
    pub fn verb(self) -> Option<&'static str> {
        match self {
            Self::Server => None,
            Self::Cli => Some("cli"),
            Self::Cleanup => Some("cleanup"),
            Self::Initialize => Some("initialize"),
        }
    }
}

/// The directories of an installation that is laid out as Apache's (`zkEnv.sh`).
#[derive(PartialEq, Eq, Debug)]
pub struct Installation {
    /// Where the script is: `ZOOBINDIR`.
    pub bin: PathBuf,
    /// `../conf` from there, or else `../etc/zookeeper`: `ZOOCFGDIR`.
    pub conf: PathBuf,
}

impl Installation {
    /// The installation through which this process was invoked; `None` unless it was invoked by a script's name.
    pub fn of_process() -> Option<Self> {
        Self::find(Path::new(&env::args_os().next()?), env::var_os("PATH"))
    }

    /// Looks for the installation beside the name that was called, and then beside each link on the way to
    /// the program.
    fn find(called: &Path, search_path: Option<OsString>) -> Option<Self> {
        Script::named(called)?;
        let first = match called.parent().map(Path::as_os_str).is_none_or(OsStr::is_empty) {
            true => {
                env::split_paths(&search_path?).map(|dir| dir.join(called)).find(|file| file.is_file())?
            }
            false => called.to_owned(),
        };
        let target = |link: &PathBuf| Some(link.parent()?.join(fs::read_link(link).ok()?));
        std::iter::successors(std::path::absolute(first).ok(), target).take(LINKS_MAX).find_map(|file| {
            let bin = file.parent()?.to_owned();
            let candidates = ["../conf", "../etc/zookeeper"].map(|dir| bin.join(dir));
            let conf = candidates.into_iter().find(|dir| dir.is_dir())?;
            Some(Self { bin, conf })
        })
    }
}

/// The variables of this process, as the files beside `config` change them. Those files may refer to `ZOOBINDIR`.
pub fn environment(config: &Path) -> Environment {
    let mut environment = Environment::of_process();
    if let Some(installation) = Installation::of_process() {
        environment.set("ZOOBINDIR", installation.bin.into());
    }
    container::with_image_flags(environment.with_files_beside(config))
}

/// Like [`environment`], for a server, which may run without a configuration file.
pub fn server_environment(config: Option<&Path>) -> Environment {
    config.map_or_else(|| container::with_image_flags(Environment::of_process()), environment)
}

/// The flags of the server with this zoo.cfg, for a tool that does not need its JAAS file.
pub fn server_flags(config: &Path) -> JavaFlags {
    // The server may have the JAAS flag in its own environment, so its absence must not make the
    // configuration invalid.
    JavaFlags::of(&environment(config)).assuming(JAAS_KEY, "")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn the_configuration_is_found_beside_any_link_to_the_program() {
        let root = tempfile::tempdir().expect("a directory");
        let at = |path: &str| root.path().join(path);
        for dir in ["usr/bin", "opt/bin", "opt/conf", "lib/zkfast"] {
            fs::create_dir_all(at(dir)).expect("a directory");
        }
        fs::write(at("lib/zkfast/zkfast"), "").expect("the program");
        symlink("../../lib/zkfast/zkfast", at("opt/bin/zkServer.sh")).expect("a link");
        symlink(at("opt/bin/zkServer.sh"), at("usr/bin/zkServer")).expect("a link");
        symlink("zkCleanup.sh", at("usr/bin/zkCleanup.sh")).expect("a loop");
        let conf =
            |called: &Path| Installation::find(called, Some(at("usr/bin").into())).map(|found| found.conf);
        for called in [at("opt/bin/zkServer.sh"), at("usr/bin/zkServer"), "zkServer".into()] {
            assert_eq!(conf(&called), Some(at("opt/bin/../conf")), "{}", called.display());
        }
        assert_eq!(conf(&at("opt/bin/zkfast")), None);
        assert_eq!(conf(&at("usr/bin/zkCleanup.sh")), None);
    }
}
