//! Finds the tests in the programs that cargo has built.

use anyhow::{Context, ensure};
use serde_json::Value;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

pub struct Test {
    /// The program and the test's path: `server::kill9::NAME`, or for a unit test `unit::zkfast_tree::acl::tests::NAME`.
    pub name: String,
    /// The name that the program uses.
    pub path: String,
    pub program: PathBuf,
    /// The package's directory, in which cargo would run the test.
    pub package: PathBuf,
}

/// The tests whose names contain one of `filters`, or all tests if there is no filter. Each filter must match a test.
pub fn select(build: &Path, filters: &[String]) -> anyhow::Result<Vec<Test>> {
    let mut tests = Vec::new();
    for line in fs::read_to_string(build).with_context(|| build.display().to_string())?.lines() {
        let artifact: Value = serde_json::from_str(line)?;
        if artifact["profile"]["test"] == true {
            tests.extend(list(&artifact)?);
        }
    }
    for filter in filters {
        ensure!(tests.iter().any(|test| test.name.contains(filter)), "no test's name contains {filter:?}");
    }
    tests.retain(|test| filters.is_empty() || filters.iter().any(|filter| test.name.contains(filter)));
    ensure!(!tests.is_empty(), "{} names no test", build.display());
    // A fixed shuffle mixes tests that wait with tests that compute. The short unit tests fill the gaps at the end.
    let hash = |name: &str| {
        name.bytes().fold(0_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
    };
    tests.sort_by_key(|test| (test.name.starts_with("unit::"), hash(&test.name)));
    Ok(tests)
}

fn list(artifact: &Value) -> anyhow::Result<Vec<Test>> {
    let field = |pointer| artifact.pointer(pointer).and_then(Value::as_str).context(pointer);
    let (program, target) = (field("/executable")?, field("/target/name")?);
    let package = Path::new(field("/manifest_path")?).parent().context("a manifest in a directory")?;
    let prefix = if field("/target/kind/0")? == "test" { "" } else { "unit::" };
    let output = Command::new(program).args(["--list", "--format", "terse"]).output();
    let output = output.with_context(|| format!("cannot start {program}"))?;
    ensure!(output.status.success(), "{program} --list: {}", output.status);
    let test = |path: &str| Test {
        name: format!("{prefix}{target}::{path}"),
        path: path.to_owned(),
        program: program.into(),
        package: package.to_owned(),
    };
    Ok(String::from_utf8(output.stdout)?
        .lines()
        .filter_map(|line| line.strip_suffix(": test"))
        .map(test)
        .collect())
}
