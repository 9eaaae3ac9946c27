//! The commands that read a file from standard input refuse a wrong one at its first bytes.

use std::{fs, io::Write, process::Stdio};
use support::{Kind, Process, Ran, Server, Settings, script};

/// Danger: a wrong file of 50 GB fills the temporary directory before it is refused.
#[test]
fn wrong_file_is_refused_while_its_pipe_is_open() {
    let home = support::directory();
    let server = Server::start(Kind::Zkfast, home.path(), &Settings::default());
    let restore = format!("cli restore /a - --server {}", server.address);
    let undo = format!("undo /a - --zxid 0x1 --server {}", server.address);
    let all = ["restore - --data-dir new", &restore, &undo, "verify -"];
    let begin = |magic: &[u8]| [magic, &[b'x'; 64]].concat();
    for (head, commands, message) in [
        (begin(b"PK"), &all[..], "standard input is not a "),
        (begin(b"zkfast backup\n"), &all[..], "a header with a wrong checksum"),
        (begin(b"ZKLG"), &all[..3], "standard input is a transaction log"),
        (
            begin(b"ZKSN"),
            &[&undo, "restore - --data-dir new --before 0x5"][..],
            "standard input is a snapshot",
        ),
    ] {
        for words in commands {
            let errors = home.path().join("errors");
            let mut command = support::zkfast(&Vec::from_iter(words.split(' ')));
            command.current_dir(home.path()).stdin(Stdio::piped()).stderr(fs::File::create(&errors).unwrap());
            let mut process = Process::spawn(&mut command);
            let mut pipe = process.0.stdin.take().unwrap();
            pipe.write_all(&head).unwrap();
            assert!(!process.ended().success(), "{words}");
            let errors = fs::read_to_string(errors).unwrap();
            assert!(errors.contains(message), "{words}: {errors}");
        }
    }
}

/// Danger: the first bytes of a compressed snapshot are too few to show its kind.
#[test]
fn plain_and_compressed_snapshots_pass_through_a_pipe() {
    for name in ["plain", "snappy"] {
        let directory = script::test_file(&format!("golden/apache-3.9.5-{name}"));
        let snapshot = zkfast_storage::DataDirs::new(&directory, None).snapshots().unwrap().pop().unwrap();
        let mut bash = std::process::Command::new("bash");
        bash.args(["-c", "cat \"$1\" | \"$0\" verify -", support::program()]).arg(snapshot.path);
        Ran::of(&mut bash, "").expect(0, &["result: ok"]);
    }
}
