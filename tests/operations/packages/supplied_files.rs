//! A seeded property test of the entry point: it changes no file in the directories that a user mounts.

use super::{
    container::{image_variables, search_path},
    packaging,
};
use std::{
    fs::{self, Permissions},
    os::unix::fs::{MetadataExt, PermissionsExt, symlink},
    path::Path,
    process::Command,
};
use support::{Dice, Ran, script};

const JAAS_FILE: &str = "conf/zoo_jaas.conf";

/// The files that the entry point writes if they are missing, and one that it does not know.
const FILES: [(&str, &str); 5] = [
    (
        "conf/zoo.cfg",
        "dataDir=ROOT/data\nclientPort=2181\nquorum.auth.enableSasl=true\n\
         quorum.auth.learnerRequireSasl=true\nquorum.auth.serverRequireSasl=true\n\
         authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n",
    ),
    // In the layout that 0.4.0 generated.
    (JAAS_FILE, "Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_a=\"1\"; };\n"),
    ("conf/java.env", "SERVER_JVMFLAGS=-Xmx1g\n"),
    ("conf/other.conf", "mine\n"),
    ("data/myid", "1"),
];

/// Groups of variables of the three images, separated by spaces.
const VARIABLES: [&str; 6] = [
    "ZOO_ENABLE_AUTH=yes",
    "ZOO_SERVER_USERS=app ZOO_SERVER_PASSWORDS=secret",
    "ZOO_ENABLE_QUORUM_AUTH=yes ZOO_QUORUM_SERVER_USERS=member ZOO_QUORUM_SERVER_PASSWORDS=shared",
    "JVMFLAGS=-Djava.security.auth.login.config=/nowhere/old.conf",
    "ZOO_MY_ID=2",
    "ZOOKEEPER_CLIENT_PORT=2181",
];

/// Runs the entry point, with the whole configuration directory mounted in `mode`.
fn enter(root: &Path, mode: &str, variables: &str) -> Ran {
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", r#"mount --bind -o "$1" conf conf && "$0" true"#]);
    command.arg(packaging("container/docker-entrypoint.sh")).arg(mode).envs(image_variables(root));
    command.envs(variables.split(' ').filter_map(|word| word.split_once('=')));
    script::run(command.current_dir(root).env("PATH", search_path(root)))
}

/// The inode, mode, owner and content.
fn state(file: &Path) -> (u64, u32, u32, Option<String>) {
    let entry = fs::symlink_metadata(file).expect("the supplied file");
    (entry.ino(), entry.mode(), entry.uid(), fs::read_to_string(file).ok())
}

/// Danger: the passwords on the host are overwritten, or a complete read-only directory stops the container.
#[test]
#[ignore = "needs namespaces, root"]
fn files_in_mounted_directories_stay_unchanged() {
    if !support::skip::is_root_to("mount directories") {
        return;
    }
    let seed = Dice::seed();
    let mut dice = Dice::new(seed);
    for mode in ["rw", "ro"].repeat(16) {
        let home = support::directory();
        let root = home.path();
        let mut supplied = Vec::new();
        for (name, text) in FILES {
            if dice.one_in(4) {
                continue;
            }
            let file = root.join(name);
            fs::create_dir_all(file.with_file_name("")).expect("a directory");
            fs::write(&file, text.replace("ROOT", root.to_str().expect("UTF-8"))).expect("a file");
            let permissions = Permissions::from_mode([0o400, 0o600, 0o644][dice.below(3)]);
            fs::set_permissions(&file, permissions).expect("a mode");
            // As in the volume of a ConfigMap or a Secret.
            if dice.one_in(4) {
                fs::rename(&file, file.with_added_extension("target")).expect("a new name");
                symlink(file.with_added_extension("target"), &file).expect("a link");
            }
            supplied.push((name, state(&file)));
        }
        let has = |wanted: &str| supplied.iter().any(|(name, _)| *name == wanted);
        let variables: Vec<_> = VARIABLES.into_iter().filter(|_| !dice.one_in(3)).collect();
        let variables = variables.join(" ");
        // The second start also finds the files that the first one has written.
        for _ in 0..2 {
            let ran = enter(root, mode, &variables);
            let case = format!("seed {seed}: {mode} {variables} {supplied:?}: {ran:?}");
            let may_stop = mode == "ro" && !(has("conf/zoo.cfg") && has(JAAS_FILE));
            assert!(ran.code == 0 || may_stop && ran.err.contains("read-only filesystem"), "{case}");
            for (name, before) in &supplied {
                assert_eq!(&state(&root.join(name)), before, "{name} with {case}");
            }
        }
    }
}

/// Danger: an old password stays valid, because the entry point takes its own file for the user's.
#[test]
#[ignore = "needs namespaces, root"]
fn generated_logins_follow_the_variables_after_an_upgrade() {
    if !support::skip::is_root_to("mount directories") {
        return;
    }
    let home = support::directory();
    let (root, file) = (home.path(), home.path().join(JAAS_FILE));
    fs::create_dir(root.join("conf")).expect("a directory");
    let released =
        "Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_app=\"old\"; };\n";
    fs::write(&file, released).expect("a file");
    fs::set_permissions(&file, Permissions::from_mode(0o600)).expect("a mode");
    let flags = format!("-Djava.security.auth.login.config={}\" $CLIENT_JVMFLAGS\"", file.display());
    fs::write(root.join("conf/java.env"), format!("CLIENT_JVMFLAGS={flags}\n")).expect("a file");
    symlink("elsewhere.cfg", root.join("conf/zoo.cfg")).expect("a dangling link");
    for (mode, password) in [("rw", "first"), ("rw", "second"), ("ro", "second")] {
        let variables = format!("ZOO_ENABLE_AUTH=yes ZOO_SERVER_USERS=app ZOO_SERVER_PASSWORDS={password}");
        enter(root, mode, &variables).ok();
        assert!(fs::read_to_string(&file).expect("a file").contains(&format!("user_app=\"{password}\"")));
    }
    assert!(root.join("conf/zoo.cfg").is_symlink() && root.join("conf/elsewhere.cfg").is_file());
}
