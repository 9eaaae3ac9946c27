//! Finds the configuration file where `zkServer.sh` looks for it.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
};
use zkfast_config::StartError;
use zkfast_host::{installation::scripts::Installation, launch::arguments::Arguments};

/// Where packages keep the configuration: Debian's of Apache ZooKeeper, and that of zkfast.
const SYSTEM_CONFIG_DIRS: [&str; 2] = ["/etc/zookeeper/conf", "/etc/zkfast"];

/// Finds the command's configuration file, and prints its path on standard error as `zkServer.sh` does.
pub(crate) fn find_config(arguments: &Arguments) -> Result<PathBuf, StartError> {
    locate_config(arguments).inspect(|config| eprintln!("Using config: {}", config.display()))
}

/// As [`find_config`], for a command that has only `--config` and the positional argument ZOO_CFG.
pub(crate) fn find_named_config(option: Option<&Path>, file: Option<&Path>) -> Result<PathBuf, StartError> {
    let (config, config_file) = (option.map(Path::to_owned), file.map(Path::to_owned));
    find_config(&Arguments { config, config_file, ..Arguments::default() })
}

/// As [`find_config`], but prints nothing.
pub(crate) fn locate_config(arguments: &Arguments) -> Result<PathBuf, StartError> {
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    let program = std::env::current_exe().ok();
    let beside = program.as_deref().and_then(Path::parent).map(|dir| dir.join("../conf"));
    let config_dir = variable("ZOOCFGDIR").or_else(|| Some(Installation::of_process()?.conf.into()));
    let search = Search { config_dir, name: variable("ZOOCFG"), beside_program: beside };
    let config = search.find(arguments, |path| path.is_file())?;
    // Make the path absolute, so that it does not depend on the daemon's working directory.
    Ok(std::path::absolute(&config).unwrap_or(config))
}

/// Where a configuration file is looked for (row O108).
struct Search {
    config_dir: Option<OsString>,
    name: Option<OsString>,
    beside_program: Option<PathBuf>,
}

impl Search {
    fn find(&self, arguments: &Arguments, exists: impl Fn(&Path) -> bool) -> Result<PathBuf, StartError> {
        let named = arguments.config_file.as_deref();
        // `--config` names either the file itself, or its directory.
        if let Some(file) = arguments.config.as_ref().filter(|file| named.is_none() && exists(file)) {
            return Ok(file.clone());
        }
        let config_dir = arguments.config.clone().or_else(|| self.config_dir.as_ref().map(PathBuf::from));
        let fallback = PathBuf::from(self.name.as_deref().unwrap_or("zoo.cfg".as_ref()));
        let name = named.unwrap_or(&fallback);
        let has_slash = name.components().count() > 1 || name.is_absolute();
        let candidates: Vec<PathBuf> = if has_slash {
            vec![name.to_owned()]
        } else if let Some(dir) = config_dir {
            vec![dir.join(name)]
        } else {
            let beside = self.beside_program.iter().cloned();
            let dirs =
                std::iter::once(PathBuf::new()).chain(beside).chain(SYSTEM_CONFIG_DIRS.map(PathBuf::from));
            dirs.map(|dir| dir.join(name)).collect()
        };
        if let Some(found) = candidates.iter().find(|path| exists(path)) {
            return Ok(found.clone());
        }
        let shown: Vec<String> = candidates.iter().map(|path| path.display().to_string()).collect();
        Err(StartError::new(
            format!("there is no configuration file {}", shown.join(", ")),
            "Add the path of your zoo.cfg to the command.",
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configuration_is_found_where_zk_server_sh_finds_it() {
        let check =
            |dir: Option<&str>, config: Option<&str>, file: Option<&str>, there: &[&str], expected: &str| {
                let search = Search {
                    config_dir: dir.map(OsString::from),
                    name: None,
                    beside_program: Some("/opt/zk/conf".into()),
                };
                let arguments = Arguments {
                    config: config.map(PathBuf::from),
                    config_file: file.map(PathBuf::from),
                    ..Arguments::default()
                };
                let found = search.find(&arguments, |path| there.iter().any(|name| path == Path::new(name)));
                match found {
                    Ok(path) => assert_eq!(path, Path::new(expected)),
                    Err(error) => assert!(error.to_string().contains(expected), "{error} without {expected}"),
                }
            };
        check(None, None, Some("a.cfg"), &["a.cfg"], "a.cfg");
        check(None, None, Some("/x/a.cfg"), &["/x/a.cfg"], "/x/a.cfg");
        check(Some("/conf"), None, Some("a.cfg"), &["a.cfg", "/conf/a.cfg"], "/conf/a.cfg");
        check(Some("/conf"), None, Some("./x/a.cfg"), &["./x/a.cfg"], "./x/a.cfg");
        check(Some("/conf"), None, None, &["/conf/zoo.cfg"], "/conf/zoo.cfg");
        check(Some("/conf"), Some("/other"), None, &["/other/zoo.cfg"], "/other/zoo.cfg");
        check(None, Some("/other/x.cfg"), None, &["/other/x.cfg"], "/other/x.cfg");
        check(None, None, None, &["/opt/zk/conf/zoo.cfg"], "/opt/zk/conf/zoo.cfg");
        check(None, None, None, &["/etc/zookeeper/conf/zoo.cfg"], "/etc/zookeeper/conf/zoo.cfg");
        check(None, None, None, &["/etc/zkfast/zoo.cfg"], "/etc/zkfast/zoo.cfg");
        check(None, None, None, &[], "no configuration file zoo.cfg, /opt/zk/conf/zoo.cfg");
        check(None, None, Some("/x/a.cfg"), &[], "no configuration file /x/a.cfg");
    }
}
