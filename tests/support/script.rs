//! Programs that the tests drive: Python with kazoo, Java with Apache's jars, the C client's shell.

use super::{DEADLINE, Process, process, tools};
use serde_json::Value;
use std::{
    io::{Read, Write},
    os::unix::process::ExitStatusExt,
    path::{Path, PathBuf},
    process::Command,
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
    let archive = tools::path("apache/classes.jsa");
    if archive.exists() {
        // A JVM ignores the archive of another JDK or class path.
        all.extend([format!("-XX:SharedArchiveFile={}", archive.display()), "-Xlog:cds*=off".to_owned()]);
    }
    all.extend(["-cp".to_owned(), tools::class_path()]);
    all.extend(words.iter().map(|word| (*word).to_owned()));
    all
}

/// Compiles one Java source against Apache's and Curator's jars into `classes`.
pub fn compile(source: &Path, classes: &Path) {
    transcript(java("com.sun.tools.javac.Main", classes).args(["-proc:none", "-d"]).arg(classes).arg(source));
}

/// The command that runs a compiled class.
pub fn java(class: &str, classes: &Path) -> Command {
    let mut words = java_words(&[class]);
    let at = words.iter().position(|word| word == "-cp").expect("a class path") + 1;
    words[at] = format!("{}:{}", words[at], classes.display());
    command(&words)
}

/// A command from its program and arguments.
pub fn command(words: &[String]) -> Command {
    let mut command = tools::command(&words[0]);
    command.args(&words[1..]);
    command
}

/// How a program ended, and both its outputs.
#[derive(PartialEq, Eq, Debug)]
pub struct Ran {
    /// The exit code, or the negative number of the signal that ended the program.
    pub code: i32,
    pub out: String,
    pub err: String,
}

impl Ran {
    /// Runs a program that no signal may end.
    pub fn of(command: &mut Command, input: &str) -> Self {
        let ran = run_with_input(command, input);
        assert!(ran.code >= 0, "{command:?}: {ran:?}");
        ran
    }

    /// Stdout, then stderr.
    pub fn text(&self) -> String {
        format!("{}{}", self.out, self.err)
    }

    /// Asserts the exit code, and that each of `texts` is in one of the outputs.
    #[track_caller]
    pub fn expect(self, code: i32, texts: &[&str]) -> Self {
        let (all, start) = (self.text(), &self.out[..self.out.floor_char_boundary(20_000)]);
        let missing: Vec<_> = texts.iter().filter(|text| !all.contains(**text)).collect();
        assert_eq!((self.code, missing), (code, vec![]), "exit code and missing texts\n{start}{}", self.err);
        self
    }

    /// The stdout of a program that must have succeeded.
    #[track_caller]
    pub fn ok(self) -> String {
        self.expect(0, &[]).out
    }

    /// Asserts the exit code, and that `words` are in stderr.
    #[track_caller]
    pub fn fails(self, code: i32, words: &str) {
        assert!(self.code == code && self.err.contains(words), "not {code} with {words:?}: {self:?}");
    }

    pub fn json(&self) -> Value {
        serde_json::from_str(&self.out).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// One value for each line of a program that must have succeeded.
    #[track_caller]
    pub fn json_lines(self) -> Vec<Value> {
        self.ok().lines().map(|line| serde_json::from_str(line).expect(line)).collect()
    }
}

/// Runs the command that follows the first "run: " in a message, as it is printed.
pub fn follow_advice(message: &str) -> Ran {
    let command = message.split_once("run: ").expect(message).1.lines().next().expect("a command");
    let programs = Path::new(crate::program()).parent().expect("a directory");
    run(Command::new("/bin/sh").args(["-c", command]).env("PATH", programs))
}

/// Runs a program to its end, at most four deadlines long.
pub fn run(command: &mut Command) -> Ran {
    run_with_input(command, "")
}

/// The same with text on its stdin.
pub fn run_with_input(command: &mut Command, input: &str) -> Ran {
    const LIMIT: Duration = DEADLINE.saturating_mul(4);
    if command.get_envs().all(|(name, _)| name != "PATH") {
        command.env("PATH", tools::search_path());
    }
    let mut child = Process::spawn(process::with_pipes(command));
    // A program that ends early closes its stdin; what it printed tells more than the failed write.
    let _ = child.0.stdin.take().expect("a pipe").write_all(input.as_bytes());
    let outputs: [Box<dyn Read + Send>; 2] =
        [Box::new(child.0.stdout.take().expect("a pipe")), Box::new(child.0.stderr.take().expect("a pipe"))];
    std::thread::scope(|scope| {
        let readers = outputs.map(|mut output| {
            let mut bytes = Vec::new();
            scope.spawn(move || output.read_to_end(&mut bytes).map(|_| text(&bytes)))
        });
        let status = process::wait(&mut child.0, LIMIT);
        child.kill();
        let [out, err] = readers.map(|reader| reader.join().expect("a reader").expect("its output"));
        let status =
            status.unwrap_or_else(|| panic!("{command:?} does not end within {LIMIT:?}\n{out}\n{err}"));
        Ran { code: status.code().unwrap_or_else(|| -status.signal().expect("a signal")), out, err }
    })
}

/// The stdout of a program that must succeed.
pub fn transcript(command: &mut Command) -> String {
    let Ran { code, out, err } = run(command);
    assert_eq!(code, 0, "{command:?}\n{out}\n{err}");
    out
}

/// Bytes as text.
pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
