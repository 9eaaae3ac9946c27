//! SIGQUIT, with which support scripts ask for a thread dump when a server seems to hang: it lives on, and tells what it does.

use super::hang;
use crate::LONG_SESSION_MS;
use std::time::{Duration, Instant};
use support::{DEADLINE, Kind, Server, Settings, client};
use zkfast_wire::{Acl, OpCode};

/// The page that this server prints next.
fn page(server: &Server) -> String {
    const END: &str = "threads (name, state, place in the kernel, CPU time):";
    let before = server.log_text().len();
    server.ask_for_state();
    let deadline = Instant::now() + DEADLINE;
    loop {
        let text = server.log_text();
        let new = &text[before..];
        // The page is written at once, so its last line is there with its last words.
        if new.contains(END) && new.trim_end().ends_with(" s") {
            println!("{new}");
            return new.to_owned();
        }
        assert!(Instant::now() < deadline, "no page on what the server does:\n{text}");
        // Polled: the server tells nobody when a line is in the file.
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// The next page on which no core is working. An idle core also wakes, for its timers and its helpers.
fn idle_page(server: &Server) -> String {
    let deadline = Instant::now() + DEADLINE;
    loop {
        let page = page(server);
        if !page.contains("  turning") {
            return page;
        }
        assert!(Instant::now() < deadline, "a core of an idle server never sleeps:\n{page}");
    }
}

/// Danger: whoever asks a slow server for its threads ends it.
#[test]
fn state_dump_does_not_stop_the_server() {
    if Kind::under_test() != Kind::Zkfast {
        return;
    }
    for cores in [1, 3] {
        let home = support::directory();
        let mut server = Server::start(Kind::Zkfast, home.path(), &Settings { cores, ..Settings::default() });
        let mut client = server.client(LONG_SESSION_MS);
        client.create("/a", b"", 0).expect("a node");
        for _ in 0..2 {
            let page = idle_page(&server);
            let expected = [
                "role      standalone, epoch 0, last zxid 0x",
                "1 connections, 1 sessions, 0 requests not answered",
                "log.1 has 0.0 of ",
                "no write under way",
                "client-0  asleep",
                "log-preparer",
            ];
            for words in expected {
                assert!(page.contains(words), "{words:?} is not in {page}");
            }
            assert_eq!(page.contains("pipeline  asleep"), cores > 1, "{page}");
        }
        client.set("/a", b"on", -1).expect("it goes on");
        assert!(server.is_running());
        assert!(server.stop().success());
    }
}

/// Danger: the page waits for those of whom it should tell that they hang.
#[test]
fn state_dump_reports_hung_threads() {
    if Kind::under_test() != Kind::Zkfast {
        return;
    }
    let home = support::directory();
    let Some(disk) = hang::disk(home.path(), 100) else { return };
    let settings = Settings { cores: 3, launcher: disk.launcher(), ..Settings::default() };
    let server = Server::start(Kind::Zkfast, home.path(), &settings);
    let mut client = server.client(LONG_SESSION_MS);
    client.create("/a", b"", 0).expect("a node");

    let hanging = hang::hang_disk(&disk);
    client.submit(OpCode::Create, &client::create("/b", None, &[Acl::OPEN], 0));
    client.flush().expect("an open connection");
    assert!(client.is_silent_for(Duration::from_millis(1_200)), "the disk hangs");
    let told = page(&server);
    assert!(
        told.contains("bytes has been under way for 1") && told.contains("1 requests not answered"),
        "{told}"
    );
    drop(hanging);
    client.next().expect("the answer, now that the disk works");

    // Either of the pipeline's two threads may take its turns now.
    let mut seen = [false; 2];
    for thread in ["client-1", "pipeline", "pipeline-2"] {
        let Some(hanging) = hang::hang_thread(server.pid(), thread) else { return };
        // Sleeps: longer than any core that runs is not seen.
        std::thread::sleep(Duration::from_millis(1_500));
        let page = page(&server);
        seen[0] |= page.contains("client-1  NOT SEEN for ");
        seen[1] |= page.contains("pipeline  NOT SEEN for ");
        drop(hanging);
    }
    assert_eq!(seen, [true; 2], "a client core, and the pipeline");
}
