//! Tests of the translation. They judge the configuration that the server reads from its result.

mod mixtures;
mod shapes;

use super::{Translation, filesystem::ContainerFiles, images::Vendor, translator};
use std::{fs, path::Path};
use zkfast_config::{Config, Environment, JavaFlags};

/// A container's variables, and its files below a temporary root.
struct TestContainer {
    root: tempfile::TempDir,
    variables: Vec<(String, String)>,
    mounts: String,
}

impl TestContainer {
    /// The items are separated by ` | `. See [`Self::add`].
    fn new(items: &str) -> Self {
        let root = tempfile::tempdir().expect("a directory");
        let mut container = Self { root, variables: Vec::new(), mounts: String::new() };
        for row in Vendor::Official.rows() {
            if let (Some(name), Some(default)) = (row.name, row.default) {
                container.add(&format!("{name}={default}"));
            }
        }
        items.split(" | ").filter(|item| !item.is_empty()).for_each(|item| container.add(item));
        container
    }

    /// Adds `NAME=VALUE`, `mount DIR`, `snapshot DIR`, `log DIR` or `file PATH TEXT`.
    fn add(&mut self, item: &str) {
        match item.split_once(' ') {
            Some(("mount", dir)) => {
                fs::create_dir_all(self.root.path().join(&dir[1..])).expect("a directory");
                self.mounts += &format!("2 1 8:1 /volumes/named/_data {dir} rw - ext4 /dev/sda rw\n");
                self.write("/proc/self/mountinfo", &self.mounts);
            }
            Some((kind @ ("snapshot" | "log"), dir)) => self.write(&format!("{dir}/version-2/{kind}.1"), ""),
            Some(("file", rest)) => {
                let (path, text) = rest.split_once(' ').expect("a path and a text");
                self.write(path, text);
            }
            _ => {
                let (name, value) = item.split_once('=').expect(item);
                self.variables.push((name.to_owned(), value.to_owned()));
            }
        }
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.root.path().join(&path[1..]);
        fs::create_dir_all(path.parent().expect("a directory")).expect("a directory");
        fs::write(path, text).expect("a file");
    }

    fn environment(&self) -> Environment {
        let variables: Vec<_> = self.variables.iter().map(|(name, value)| (&**name, &**value)).collect();
        Environment::of(&variables)
    }

    fn translate(&self) -> Translation {
        translator::translate(&self.environment(), &ContainerFiles::below(self.root.path()))
    }

    /// The server's configuration, or why the entry point or the server refuses it.
    fn start(&self) -> Result<Config, String> {
        let translation = self.translate();
        if !translation.remarks.refusals.is_empty() {
            return Err(translation.remarks.refusals.join(" "));
        }
        let mut environment = self.environment();
        environment.set("ZKFAST_DEFAULT_FLAGS", translation.default_flags().into());
        translation.add_flags(&mut environment);
        let flags = JavaFlags::of(&environment);
        assert!(flags.unread().is_empty(), "{:?}", flags.unread());
        let file =
            fs::read(self.root.path().join("conf/zoo.cfg")).unwrap_or_else(|_| translation.zoo_cfg().into());
        let mut live = Config::parse(Some(Path::new("zoo.cfg")), &file, &flags, None)
            .map_err(|error| error.to_string())?;
        // The server reads myid outside the temporary root.
        self.write("/myid", &translation.server_id);
        let data_dir = std::mem::replace(&mut live.data_dir, self.root.path().to_owned());
        let mut live = live.with_role().map_err(|error| error.to_string())?;
        live.data_dir = data_dir;
        Ok(live)
    }
}

/// `off`, or the address of the AdminServer.
fn admin_server(cfg: &Config) -> &str {
    cfg.admin.server.as_ref().map_or("off", |address| address.host.as_deref().unwrap_or("127.0.0.1"))
}

/// Danger: a misspelt key in a table has no effect.
#[test]
fn each_row_sets_a_key_that_the_server_knows() {
    use super::images::Meaning::{Key, Switch};
    let unknown = Vendor::ALL.into_iter().flat_map(Vendor::rows).filter_map(|row| match row.meaning {
        Key(key) | Switch(key) if zkfast_config::keys::in_file(key).is_none() => Some(key),
        _ => None,
    });
    assert_eq!(unknown.collect::<Vec<_>>(), [""; 0]);
}
