//! The image's entry point with the variables of its Dockerfile, and the pods of the StatefulSet. No container engine is needed.

use super::{isolated, manifest, packaging};
use serde_json::Value;
use std::{
    env, fs,
    os::unix::fs::{MetadataExt, symlink},
    path::Path,
    process::Command,
};
use support::script;

/// The variables of the image, with its directories below `root`.
pub(super) fn image_variables(root: &Path) -> Vec<(String, String)> {
    let dockerfile =
        fs::read_to_string(packaging("container/Dockerfile")).expect("a Dockerfile").replace("\\\n", "");
    let words =
        dockerfile.lines().filter_map(|line| line.strip_prefix("ENV ")).flat_map(str::split_whitespace);
    let variable = |(name, value): (&str, &str)| match value.strip_prefix('/') {
        Some(directory) => {
            fs::create_dir_all(root.join(directory)).expect("a directory");
            (name.to_owned(), root.join(directory).display().to_string())
        }
        None => (name.to_owned(), value.to_owned()),
    };
    words.filter_map(|word| word.split_once('=')).map(variable).collect()
}

/// A value of `PATH` with which the entry point finds the program.
pub(super) fn search_path(root: &Path) -> String {
    if !root.join("zkfast").exists() {
        symlink(support::program(), root.join("zkfast")).expect("a link");
    }
    format!("{}:{}", root.display(), env::var("PATH").expect("PATH"))
}

/// `zoo.cfg` and `myid` after the entry point has run with these further variables.
fn written(root: &Path, variables: &[(&str, &str)]) -> [String; 2] {
    let mut command = Command::new(packaging("container/docker-entrypoint.sh"));
    // Where a `*` would match files.
    command.arg("true").envs(image_variables(root)).envs(variables.iter().copied()).current_dir(root);
    script::transcript(command.env("PATH", search_path(root)));
    let read = |name| {
        fs::read_to_string(root.join(name)).expect("a file").replace(root.to_str().expect("UTF-8"), "")
    };
    ["conf/zoo.cfg", "data/myid"].map(read)
}

/// Danger: a Compose file that names this image in place of the official one gets another configuration. The expected texts are
/// what the entry point of the official image 3.9.4 writes.
#[test]
fn the_entry_point_writes_what_the_official_image_writes() {
    let home = support::directory();
    let defaults = "dataDir=/data\ndataLogDir=/datalog\ntickTime=2000\ninitLimit=5\nsyncLimit=2\nautopurge.snapRetainCount=3\n\
        autopurge.purgeInterval=0\nmaxClientCnxns=60\nstandaloneEnabled=true\nadmin.enableServer=true\n\
        server.1=localhost:2888:3888;2181\n";
    assert_eq!(written(home.path(), &[]), [defaults, "1\n"]);
    let mode = fs::metadata(home.path().join("conf/zoo.cfg")).expect("a file").mode();
    assert_eq!(mode & 0o007, 0, "unlike that image's file, which may have passwords too");
    let all = [
        ("ZOO_MY_ID", "2"),
        (
            "ZOO_SERVERS",
            "server.1=zoo1:2888:3888;2181  server.2=[::1]:2888:3888;2181\nserver.3=zoo3:2888:3888:observer;2181",
        ),
        ("ZOO_TICK_TIME", "500"),
        ("ZOO_INIT_LIMIT", "20"),
        ("ZOO_SYNC_LIMIT", "10"),
        ("ZOO_MAX_CLIENT_CNXNS", "0"),
        ("ZOO_STANDALONE_ENABLED", "false"),
        ("ZOO_ADMINSERVER_ENABLED", "false"),
        ("ZOO_AUTOPURGE_PURGEINTERVAL", "1"),
        ("ZOO_AUTOPURGE_SNAPRETAINCOUNT", "5"),
        ("ZOO_4LW_COMMANDS_WHITELIST", "stat, ruok, *"),
        ("ZOO_CFG_EXTRA", r"snapCount=1000 ssl.keyStore.password=$(a)\n%s"),
    ];
    assert_eq!(written(home.path(), &all), [defaults, "1\n"], "files that exist are kept");
    let expected = "dataDir=/data\ndataLogDir=/datalog\ntickTime=500\ninitLimit=20\nsyncLimit=10\nautopurge.snapRetainCount=5\n\
        autopurge.purgeInterval=1\nmaxClientCnxns=0\nstandaloneEnabled=false\nadmin.enableServer=false\n\
        server.1=zoo1:2888:3888;2181\nserver.2=[::1]:2888:3888;2181\nserver.3=zoo3:2888:3888:observer;2181\n\
        4lw.commands.whitelist=stat, ruok, *\nsnapCount=1000\nssl.keyStore.password=$(a)\\n%s\n";
    assert_eq!(written(support::directory().path(), &all), [expected, "2\n"]);
}

/// Danger: a field that Kubernetes does not know; or a start that never ends, because pods wait for each other's readiness.
#[test]
#[ignore = "needs curl, helm, iproute2, kazoo, namespaces, root"]
fn the_pods_of_the_stateful_set_form_an_ensemble() {
    let manifest = packaging("kubernetes/zkfast.yaml");
    let validator = support::tools::require("python/bin/kubernetes-validate");
    let validated = script::transcript(Command::new(validator).arg("--strict").arg(&manifest));
    assert_eq!(validated.matches(" passed for resource ").count(), 4, "{validated}");
    let resources = manifest::read(&manifest);
    let set = resources.iter().find(|resource| resource["kind"] == "StatefulSet").expect("a StatefulSet");
    let service =
        resources.iter().find(|resource| resource["metadata"]["name"] == set["spec"]["serviceName"]);
    assert_eq!(service.expect("its service")["spec"]["publishNotReadyAddresses"], true);
    assert_eq!(set["spec"]["podManagementPolicy"], "Parallel");

    let container = &set["spec"]["template"]["spec"]["containers"][0];
    assert_eq!(container["image"], concat!("zkfast:", env!("CARGO_PKG_VERSION")));
    let text = |value: &Value| value.as_str().expect("text").to_owned();
    let list = |name: &str| container[name].as_array().expect("a list").iter();
    let url = |probe: &str| {
        let get = &container[probe]["httpGet"];
        let port = list("ports").find(|port| port["name"] == get["port"]).expect("a named port");
        format!("{}{}", port["containerPort"], text(&get["path"]))
    };
    let Some(mut pods) = isolated("pods.sh") else { return };
    let (home, entry_point) = (support::directory(), packaging("container/docker-entrypoint.sh"));
    pods.envs(image_variables(&home.path().join("volumes")))
        .envs(list("env").map(|variable| (text(&variable["name"]), text(&variable["value"]))))
        .envs(["startupProbe", "livenessProbe", "readinessProbe"].map(|probe| (probe, url(probe))))
        .envs([("set", text(&set["metadata"]["name"])), ("service", text(&set["spec"]["serviceName"]))])
        .env("program", support::program())
        .env("entry_point", entry_point)
        .args(list("command").map(|word| text(word).replace("/docker-entrypoint.sh", "./entry-point")));
    script::transcript(pods.current_dir(home.path()));
}

/// Danger: Compose refuses the file, its servers form no ensemble, or they are open to other hosts.
#[test]
#[ignore = "needs compose, curl, iproute2, jq, namespaces, root"]
fn compose_services_form_an_ensemble() {
    let mut compose = Command::new(support::tools::require("conda/bin/docker-compose"));
    compose.arg("--file").arg(packaging("container/compose.yaml")).args(["config", "--format", "json"]);
    let text = script::transcript(&mut compose);
    let project: Value = serde_json::from_str(&text).expect("JSON");
    for service in project["services"].as_object().expect("services").values() {
        assert!(manifest::list(&service["ports"]).all(|port| port["host_ip"] == "127.0.0.1"));
    }
    let Some(mut services) = isolated("compose.sh") else { return };
    let home = support::directory();
    fs::write(home.path().join("compose.json"), text).expect("a file");
    services
        .envs(image_variables(&home.path().join("volumes")))
        .env("program", support::program())
        .env("entry_point", packaging("container/docker-entrypoint.sh"));
    script::transcript(services.current_dir(home.path()));
}

/// Danger: only `/data` is mounted, as in many tutorials, and nobody notices until the log is gone.
#[test]
#[ignore = "needs namespaces, root"]
fn entry_point_warns_of_a_log_outside_the_mounts() {
    if !support::skip::is_root_to("mount volumes") {
        return;
    }
    let anonymous = "3f".repeat(32);
    for (data, logs, warns) in
        [("zk", &*anonymous, true), ("zk", "zklog", false), (&anonymous, &anonymous, false)]
    {
        let root = support::directory();
        let mounts = r#"mkdir -p "volumes/$1/_data" "volumes/$2/_data" && mount --bind "volumes/$1/_data" data &&
            mount --bind "volumes/$2/_data" datalog && "$0" true"#;
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", mounts]).arg(packaging("container/docker-entrypoint.sh"));
        command.args([data, logs]).envs(image_variables(root.path())).current_dir(root.path());
        let ran = script::run(command.env("PATH", search_path(root.path()))).expect(0, &[]);
        assert_eq!(ran.err.contains("Mount a volume at"), warns, "{data} {logs}: {ran:?}");
    }
}
