//! The undo command that ends each bulk deletion, and the question before a doubtful one.

use super::{Bench, leaks::leak, past::undo_command, terminal::Terminal};
use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    os::unix::process::ExitStatusExt,
    process::{Command, Stdio},
    thread,
};
use support::{Kind, Process, Ran, Settings};
use zkfast_wire::OpCode;

/// The list of these jobs does not fit into a pipe, so the command waits for its reader.
const JOBS: usize = 1000;

fn bench_with_jobs() -> Bench {
    let bench = Bench::of(Kind::Zkfast, &Settings::with(&["forceSync=no\nmaxSessionTimeout=600000"]));
    leak(&mut bench.server.client(600_000), "/jobs", &"x".repeat(200), JOBS);
    bench
}

fn job_count(bench: &Bench) -> usize {
    bench.server.client(600_000).exists("/jobs", false).expect("the parent").num_children as usize
}

/// Danger: the undo also reverses what the same shell did before or after, or misses a chroot or a quote.
#[test]
fn printed_undo_reverses_no_other_write_of_the_session() {
    let bench = Bench::of(Kind::Zkfast, &Settings::default());
    let create = |name| format!("create -p \"/tenant/it's/{name}\" old\n");
    bench.script(&["before", "leak-a/leak-b", "after", "value"].map(create).concat()).ok();
    let lines = "delete \"/it's/before\"\nfind \"/it's\" -name leak-* -delete\ndelete \"/it's/after\"\n\
                 set \"/it's/value\" new\nfind \"/it's\" -name none -delete\n";
    let ran = Ran::of(&mut bench.command(&["-server", &format!("{}/tenant", bench.server.address)]), lines);
    let ran = ran.expect(0, &["Deleted 2 nodes", "1 of them held data."]);
    bench.on_host(undo_command(&ran.err)).ok();
    assert_eq!(bench.run("find /tenant -data old").ok(), "/tenant/it's/leak-a/leak-b\n");
    assert_eq!(bench.run("ls /tenant/it's").ok(), "[leak-a, value]\n");
}

/// Danger: a signal or a closed pipe ends the deletion without its undo command, or `nohup` stops working.
#[test]
fn interrupted_deletion_prints_its_undo() {
    let bench = bench_with_jobs();
    for (trap, signal, ended_by) in [
        ("--default-signal", "INT", Some(2)),
        ("--default-signal", "TERM", Some(15)),
        ("--default-signal", "HUP", Some(1)),
        ("--ignore-signal=HUP", "HUP", None),
        ("--default-signal", "", None),
    ] {
        let shell = bench.command(&["find", "/jobs", "-name", "x*", "-delete"]);
        let mut command = Command::new("env");
        command.arg(trap).arg(shell.get_program()).args(shell.get_args()).stdin(Stdio::null());
        let ((list, list_end), (mut notes, notes_end)) =
            (io::pipe().expect("a pipe"), io::pipe().expect("a pipe"));
        let mut process = Process::spawn(command.stdout(list_end).stderr(notes_end));
        drop(command);
        let mut list = BufReader::new(list).lines();
        list.next().expect("the first deleted znode").expect("a line");
        let listed = if signal.is_empty() {
            drop(list);
            None
        } else {
            process.signal(signal);
            Some(1 + list.count())
        };
        let mut text = String::new();
        notes.read_to_string(&mut text).expect("the notes");
        assert_eq!(process.ended().signal(), ended_by, "{signal}: {text}");
        let gone = JOBS - job_count(&bench);
        assert_eq!(gone == JOBS, trap.contains("ignore"), "{signal}: {text}");
        assert!(listed.is_none_or(|listed| listed == gone), "{signal}: {listed:?} of {gone}");
        assert!(text.contains(&format!("Deleted {gone} nodes")), "{signal}: {text}");
        bench.on_host(undo_command(&text)).ok();
        assert_eq!(job_count(&bench), JOBS, "{signal}");
    }
}

/// Forwards one connection. With `is_cut`, it ends between the second multi and its reply.
fn relay(listener: &TcpListener, server: SocketAddr, is_cut: bool) {
    let (mut shell, server) = (&listener.accept().expect("the shell").0, TcpStream::connect(server));
    let mut server = &server.expect("the server");
    thread::scope(|scope| {
        scope.spawn(move || io::copy(&mut server, &mut shell));
        let (mut length, mut multis) = ([0; 4], 0);
        while shell.read_exact(&mut length).is_ok() {
            let mut frame = vec![0; u32::from_be_bytes(length) as usize];
            shell.read_exact(&mut frame).expect("a request");
            multis += usize::from(frame[4..8] == (OpCode::Multi as i32).to_be_bytes());
            let is_last = is_cut && multis == 2;
            if is_last {
                shell.shutdown(Shutdown::Both).expect("a connection");
            }
            server.write_all(&[&length[..], &frame].concat()).expect("the server");
            if is_last {
                // The other thread ends when the reply arrives.
                return;
            }
        }
        let _ = server.shutdown(Shutdown::Both);
    });
}

/// Danger: the undo misses the deletes whose reply was lost, whether the shell can reconnect or not.
#[test]
fn undo_covers_deletes_whose_reply_was_lost() {
    let bench = bench_with_jobs();
    for reconnects in [true, false] {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let (address, server) =
            (listener.local_addr().expect("an address").to_string(), bench.server.address);
        let relay = thread::spawn(move || {
            relay(&listener, server, true);
            if reconnects {
                relay(&listener, server, false);
            }
        });
        let words = ["-server", &address, "find", "/jobs", "-name", "x*", "-delete"];
        let ran =
            Ran::of(&mut bench.command(&words), "").expect(1, &["Deleted 64 nodes", "replies were lost"]);
        let command = undo_command(&ran.err);
        assert_eq!((command.contains("--zxid"), job_count(&bench)), (reconnects, JOBS - 128), "{command}");
        relay.join().expect("the relay");
        bench.on_host(&format!("{command} --server {server}")).ok();
        assert_eq!(job_count(&bench), JOBS);
    }
}

fn open_shell(bench: &Bench) -> Terminal {
    let terminal = Terminal(bench.home.path().join("tmux"));
    let (program, address) = (support::program(), bench.server.address);
    let shell = format!("ZKFAST_HISTORY= {program} cli -server {address}");
    terminal.tmux(&["new-session", "-d", "-x", "250", "-y", "50", "sh", "-c", &shell]);
    terminal.shows("(CONNECTED) 0]");
    terminal
}

/// Danger: a command without a test deletes at once, or `deleteall` leaves the operator without an undo.
#[test]
#[ignore = "needs tmux"]
fn terminal_asks_before_a_doubtful_deletion_and_shows_the_undo_of_deleteall() {
    let bench = Bench::of(Kind::Zkfast, &Settings::default());
    bench.script("create -p /app/a/1 x\ncreate /app/b x\ncreate /app/c x").ok();
    let (terminal, address) = (open_shell(&bench), bench.server.address);
    let question = format!("Type 'yes' to delete on {address}:");
    for (command, answer, prompt) in
        [("find / -delete", "no", "1]"), ("find /app/b -name * -delete", "yes", "2]")]
    {
        terminal.keys(&[command, "Enter"]);
        terminal.shows(&question);
        terminal.keys(&[answer, "Enter"]);
        terminal.shows(prompt);
    }
    assert_eq!(bench.run("ls /app").ok(), "[a, c]\n");
    for (number, command) in (3..).zip(["deleteall /none", "deleteall /app/a", "deleteall /app/c -b 1"]) {
        terminal.keys(&[command, "Enter"]);
        terminal.shows(&format!("{number}]"));
    }
    let screen = terminal.shows("5]");
    let (_, rest) = screen.split_once("deleteall /none").expect("the command");
    let (first, second) = rest.split_once("deleteall /app/c").expect("the command");
    bench.on_host(undo_command(first)).ok();
    assert_eq!(bench.run("find /app -data x").ok(), "/app/a/1\n");
    bench.on_host(undo_command(second)).ok();
    assert_eq!(bench.run("ls /app").ok(), "[a, c]\n");
}

/// Danger: an alarmed operator presses Ctrl-C twice, and the shell exits without the undo command.
#[test]
#[ignore = "needs tmux"]
fn repeated_interrupt_at_the_terminal_still_shows_the_undo() {
    // The limit keeps the deletion from ending by itself.
    let bench = Bench::of(Kind::Zkfast, &Settings::with(&["maxClientRequestsPerSecond=20"]));
    leak(&mut bench.server.client(600_000), "/jobs", "job-", JOBS);
    let terminal = open_shell(&bench);
    terminal.keys(&["deleteall /jobs -b 1", "Enter"]);
    support::await_that("the first delete", || job_count(&bench) < JOBS);
    bench.server.freeze(true);
    (0..3).for_each(|_| terminal.keys(&["C-c"]));
    bench.server.freeze(false);
    let screen = terminal.shows("1]");
    assert!(job_count(&bench) < JOBS && screen.contains("has not finished"), "{screen}");
    bench.on_host(undo_command(&screen)).ok();
    assert_eq!(job_count(&bench), JOBS);
}

/// Danger: a command that was copied from a script for find(1) is refused at the prompt.
#[test]
fn escaped_negation_excludes() {
    let bench = Bench::new();
    bench.script("create -p /app/lock\ncreate /app/job").ok();
    assert_eq!(bench.script(r"find /app -mindepth 1 \! -name lock").ok(), "/app/job\n");
}

/// Danger: a script hangs at the question or gets no warning, or `deleteall` breaks the silence of zkCli.
#[test]
fn script_is_warned_and_proceeds() {
    let bench = Bench::new();
    bench.script("create -p /app/a x\ncreate /app/b\ncreate /other").ok();
    let ran = bench.script("find /app -mindepth 1 -delete");
    assert_eq!(ran.expect(0, &["Warning: no test excludes a node"]).out, "/app/a\n/app/b\n");
    assert_eq!(bench.run("deleteall /other").text(), "");
}
