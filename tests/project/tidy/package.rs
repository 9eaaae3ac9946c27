//! What users build is what is tested, and can be had.
//!
//! `cargo build --release` and `cargo install` build the package alone. The tests are built with the workspace, and
//! cargo gives each crate the features that anybody in a build asks for: so a dependency of a test may make another server
//! of the one that it tests.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    process::Command,
};

/// Features that the server has in tests alone, and why it is the same server with them.
const IN_TESTS: &[(&str, &str, &str)] = &[
    ("getrandom", "default", "no function of its own"),
    ("getrandom", "js", "random numbers in a browser"),
    ("getrandom", "js-sys", "random numbers in a browser"),
    ("getrandom", "rdrand", "where there is no system to ask"),
    ("getrandom", "std", "conversions of errors, for the property tests' generator"),
    ("getrandom", "sys_rng", "a type for that generator"),
    ("getrandom", "wasm-bindgen", "random numbers in a browser"),
    ("libc", "extra_traits", "comparisons of structures"),
    ("num-traits", "default", "a name for the next one"),
    ("num-traits", "std", "functions of floats, which the big integers of TLS do not call"),
    ("once_cell", "default", "a name for what it has anyway"),
    ("regex-syntax", "default", "a name for what it has anyway"),
    ("rustix", "param", "functions that the load generator calls"),
    ("smallvec", "union", "a smaller layout in version 1, which only hyper uses"),
    ("syn", "visit-mut", "walks of syntax trees, in macros"),
    ("zkfast", "mutations", "fault hooks that only a simulator's thread can turn on"),
    ("zkfast-mutation", "mutations", "the same"),
    ("zkfast-zab", "mutations", "the same"),
    ("zkfast-storage", "test-hooks", "a counter that stays zero unless a unit test sets it"),
];

fn run(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).current_dir(env!("CARGO_MANIFEST_DIR")).output();
    let output = output.unwrap_or_else(|error| panic!("{program}: {error}"));
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program} {}:\n{errors}", arguments.join(" "));
    String::from_utf8(output.stdout).expect("UTF-8")
}

/// The features of each crate that the server is built with, where also the workspace or its tests are built.
fn features(beside: &[&str]) -> BTreeMap<String, BTreeSet<String>> {
    let plain = ["tree", "--locked", "--offline", "--prefix", "none", "--format", "{p}|{f}", "--edges"];
    let text = run(env!("CARGO"), &[&plain, beside].concat());
    let mut features: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for line in text.lines() {
        let Some((name, list)) = line.trim_end_matches(" (*)").split_once('|') else { continue };
        let name = name.split(" (").next().unwrap_or_default().to_owned();
        features.entry(name).or_default().extend(list.split(',').map(str::to_owned));
    }
    features
}

/// Danger: every test passes, and what users build asks for a newer kernel, or waits for whole milliseconds.
#[test]
fn the_tested_server_is_the_one_that_users_build() {
    let shipped = features(&["normal"]);
    for tested in [features(&["normal,dev"]), features(&["normal,dev", "--workspace"])] {
        for (name, own) in &shipped {
            let mut more = tested[name].difference(own).filter(|feature| !feature.is_empty());
            let is_known = |feature: &String| {
                let crate_name = name.split(' ').next().unwrap_or_default();
                IN_TESTS.iter().any(|(known, its, _)| *known == crate_name && its == feature)
            };
            let wrong = more.find(|feature| !is_known(feature));
            assert_eq!(wrong, None, "{name} has this feature in tests alone (IN_TESTS)");
        }
    }
}

/// Danger: after the server, `cargo build --release -p loadgen` compiles a crate again with other features, and
/// every crate that depends on it.
#[test]
fn loadgen_reuses_the_crates_of_the_server() {
    let server = features(&["normal,build"]);
    for (name, own) in features(&["normal,build", "--package", "loadgen"]) {
        // In loadgen, only crates that the server lacks depend on it.
        if name.starts_with("num-traits ") {
            continue;
        }
        if let Some(shared) = server.get(&name) {
            assert_eq!(
                &own, shared,
                "{name} in loadgen and in the server: enable the missing features in Cargo.toml"
            );
        }
    }
}

/// Danger: nobody can pack the server for a registry or a distribution.
#[test]
fn the_packages_can_be_packed() {
    let target = tempfile::tempdir().expect("a directory");
    let target = target.path().to_str().expect("UTF-8");
    let all = [
        "package",
        "--workspace",
        "--no-verify",
        "--exclude=benchmarks",
        "--exclude=loadgen",
        "--exclude=runner",
        "--exclude=simulators",
        "--exclude=support",
        "--exclude=server-tests",
        "--exclude=system-tests",
    ];
    run(
        env!("CARGO"),
        &[&all[..], &["--locked", "--offline", "--allow-dirty", "--target-dir", target]].concat(),
    );
}

/// Danger: `cargo install --git` lacks a file, or wants other versions than those that were tested. `tests/run --long install`
/// also compiles it.
#[test]
#[ignore = "needs git"]
fn a_clone_has_what_an_installation_needs() {
    if !Path::new(env!("CARGO_MANIFEST_DIR")).join(".git").exists() {
        support::skip::because("these sources are no repository");
        return;
    }
    let clone = tempfile::tempdir().expect("a directory");
    let clone = clone.path().to_str().expect("UTF-8");
    run("git", &["clone", "--quiet", &format!("file://{}", env!("CARGO_MANIFEST_DIR")), clone]);
    let manifest = format!("{clone}/Cargo.toml");
    run(env!("CARGO"), &["tree", "--locked", "--offline", "--edges", "normal", "--manifest-path", &manifest]);
}
