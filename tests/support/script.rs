//! Programs that the tests drive: Python with kazoo, Java with Apache's jars, the C client's shell.

use super::{DEADLINE, server, tools};
use std::{
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    time::Duration,
};

/// For JVMs that live for seconds: a small heap, a quick start, and no file in `/tmp`.
pub const JVM_FLAGS: [&str; 4] =
    ["-Xmx384m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"];

/// The Python that has kazoo.
pub fn python() -> PathBuf {
    tools::require_python_package("kazoo");
    tools::path("python/bin/python")
}

/// A file of the tests' folder.
pub fn test_file(name: &str) -> PathBuf {
    let path = crate::repository().join("tests").join(name);
    assert!(path.exists(), "{} is missing", path.display());
    path
}

/// `java` with ZooKeeper on its class path and the log on stderr, then `words`.
pub fn java_words(words: &[&str]) -> Vec<String> {
    let mut all = vec!["java".to_owned()];
    all.extend(JVM_FLAGS.map(String::from));
    all.push(format!("-Djava.io.tmpdir={}", std::env::temp_dir().display()));
    all.push("-Dorg.slf4j.simpleLogger.log.org.apache.zookeeper.server.NIOServerCnxn=warn".to_owned());
    all.extend(["-cp".to_owned(), tools::class_path()]);
    all.extend(words.iter().map(|word| (*word).to_owned()));
    all
}

/// Compiles one Java source against Apache's and Curator's jars into `classes`.
pub fn compile(source: &Path, classes: &Path) {
    let mut javac = Command::new("javac");
    javac.args(JVM_FLAGS.map(|flag| format!("-J{flag}"))).args(["-proc:none", "-cp", &tools::class_path()]);
    transcript(javac.arg("-d").arg(classes).arg(source));
}

/// The command that runs a compiled class.
pub fn java(class: &str, classes: &Path) -> Command {
    let mut words = java_words(&[class]);
    let at = words.iter().position(|word| word == "-cp").expect("a class path") + 1;
    words[at] = format!("{}:{}", words[at], classes.display());
    let mut command = tools::command(&words[0]);
    command.args(&words[1..]);
    command
}

/// Runs a program to its end, at most four deadlines long.
pub fn run(command: &mut Command) -> Output {
    run_with_input(command, "")
}

/// The same with text on its stdin.
pub fn run_with_input(command: &mut Command, input: &str) -> Output {
    use std::io::{Read, Write};
    const LIMIT: Duration = DEADLINE.saturating_mul(4);
    if command.get_envs().all(|(name, _)| name != "PATH") {
        command.env("PATH", tools::search_path());
    }
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap_or_else(|error| panic!("cannot run {command:?}: {error}"));
    let mut stdin = child.stdin.take().expect("a pipe");
    // A program that ends early closes its stdin; what it printed tells more than the failed write.
    let _ = stdin.write_all(input.as_bytes());
    drop(stdin);
    let mut stdout = child.stdout.take().expect("a pipe");
    let mut stderr = child.stderr.take().expect("a pipe");
    std::thread::scope(|scope| {
        let out = scope.spawn(move || {
            let mut bytes = Vec::new();
            stdout.read_to_end(&mut bytes).map(|_| bytes)
        });
        let err = scope.spawn(move || {
            let mut bytes = Vec::new();
            stderr.read_to_end(&mut bytes).map(|_| bytes)
        });
        let Some(status) = server::wait(&mut child, LIMIT) else {
            let _ = child.kill();
            let _ = child.wait();
            let out = out.join().expect("a reader").unwrap_or_default();
            let err = err.join().expect("a reader").unwrap_or_default();
            panic!("{command:?} does not end within {LIMIT:?}\n{}\n{}", text(&out), text(&err));
        };
        let stdout = out.join().expect("a reader").expect("its stdout");
        let stderr = err.join().expect("a reader").expect("its stderr");
        Output { status, stdout, stderr }
    })
}

/// The stdout of a program that must succeed.
pub fn transcript(command: &mut Command) -> String {
    transcript_of(run(command), command)
}

/// The stdout of an ended program that must have succeeded.
pub fn transcript_of(output: Output, command: &Command) -> String {
    assert!(
        output.status.success(),
        "{command:?}: {}\n{}\n{}",
        output.status,
        text(&output.stdout),
        text(&output.stderr)
    );
    text(&output.stdout)
}

/// Bytes as text.
pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
