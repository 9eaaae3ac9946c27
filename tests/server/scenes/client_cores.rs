//! Scenes on the client cores: long outputs, long inputs and long listings, beside a probe client.

use crate::busy_machine::{LONG_SESSION_MS, peak_kib};
use bytes::BufMut;
use std::{
    fs,
    io::{self, BufReader, Read, Write},
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};
use support::{
    Client, Incoming, Kind, Server, SetOnDrop, Settings, await_that, client, http, is_full_size, skip,
};
use zkfast_wire::{Acl, OpCode, jute};

const MIB: usize = 1 << 20;
/// The longest wait of a probe on an idle machine.
const WAIT_MAX: Duration = Duration::from_millis(100);
/// A cap on the server's CPU time for a scene of the usual size, which takes 2 s at most.
const CPU_MAX: Duration = Duration::from_secs(10);

/// What a scene has cost the server, and the longest wait of the probe.
struct Cost {
    cpu: Duration,
    peak_bytes: usize,
    wait: Duration,
}

/// Plays a scene on a new server with one client core. A measuring run compares it with a tenth of `size`.
fn play(name: &str, size: usize, scene: impl Fn(&Server, usize) -> Cost) {
    let limit = if is_full_size() { "memoryLimit=8g" } else { "memoryLimit=1g" };
    play_within(limit, name, size, scene);
}

fn play_within(limit: &str, name: &str, size: usize, scene: impl Fn(&Server, usize) -> Cost) {
    let play_at = |size| {
        let lines = ["maxSessionTimeout=600000", "admin.enableServer=true", "admin.serverPort=0", limit];
        let settings = Settings { cores: 2, has_default_files: true, ..Settings::with(&lines) };
        let server = Server::fresh(Kind::Zkfast, &settings);
        let cost = scene(&server, size);
        let (cpu_ms, mib, wait_ms) = (cost.cpu.as_millis(), cost.peak_bytes / MIB, cost.wait.as_millis());
        println!(
            "{name}, {size}: {cpu_ms} ms of CPU, {mib} MiB more at the peak, the probe waited {wait_ms} ms at most"
        );
        assert!(!server.log_text().contains("has not run"), "the client core was evicted");
        cost
    };
    let whole = play_at(size);
    assert!(is_full_size() || whole.cpu < CPU_MAX, "the scene took {:?} of CPU", whole.cpu);
    if !skip::measures("the probe's latency, and linear growth of CPU time and memory") {
        return;
    }
    let tenth = play_at(size / 10);
    assert!(whole.wait.max(tenth.wait) <= WAIT_MAX, "the probe waited too long");
    // Caches and the clock's ticks distort a small run. A square would be a hundred times as much.
    assert!(whole.cpu <= tenth.cpu * 25 + Duration::from_millis(500), "time is not linear");
    // Peaks depend on timing: the small run may hold one copy of a list, and the large run four.
    assert!(whole.peak_bytes <= tenth.peak_bytes.max(6 * MIB) * 15 + 32 * MIB, "memory is not linear");
}

fn resident_bytes(server: &Server) -> usize {
    server.resident_kib() as usize * 1024
}

/// Runs `work` while another thread calls `probe` again and again. Returns the longest of those calls.
fn beside(mut probe: impl FnMut() + Send, work: impl FnOnce()) -> Duration {
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let prober = scope.spawn(|| {
            let mut longest = Duration::ZERO;
            while !is_over.load(Relaxed) {
                let begun = Instant::now();
                probe();
                longest = longest.max(begun.elapsed());
                // Polled: the probe is a light load that samples the server's latency.
                thread::sleep(Duration::from_millis(5));
            }
            longest
        });
        let stop = SetOnDrop(&is_over);
        work();
        drop(stop);
        prober.join().expect("the probe was answered")
    })
}

/// Runs `work` beside a probe client, which reads and must keep its session.
fn measure(server: &Server, work: impl FnOnce()) -> Cost {
    let mut probe = server.client(10_000);
    // Resets the peak of resident memory.
    fs::write(format!("/proc/{}/clear_refs", server.pid()), "5").expect("the test's own child");
    let (cpu, resident) = (server.cpu_time(), resident_bytes(server));
    let wait = beside(|| drop(probe.get("/", false).expect("the root")), work);
    probe.ping();
    let peak_bytes = (peak_kib(server) as usize * 1024).saturating_sub(resident);
    Cost { cpu: server.cpu_time() - cpu, peak_bytes, wait }
}

/// Creates the nodes, in multis.
fn create_all(client: &mut Client, paths: impl Iterator<Item = String>, flags: i32) {
    let mut paths = paths.peekable();
    while paths.peek().is_some() {
        let (mut parts, mut bytes) = (Vec::new(), 0);
        while bytes < MIB / 4
            && let Some(path) = paths.next()
        {
            bytes += path.len() + 50;
            parts.push((OpCode::Create, client::create(&path, None, &[Acl::OPEN], flags)));
        }
        let reply = client.call(OpCode::Multi, &client::multi(&parts)).expect("a multi");
        assert_eq!(client::multi_errors(&reply), None);
    }
}

fn children(count: usize, name_bytes: usize) -> impl Iterator<Item = String> {
    ["/p".to_owned()].into_iter().chain((0..count).map(move |number| format!("/p/{number:0name_bytes$}")))
}

fn recursive_watcher(server: &Server) -> Client {
    let mut watcher = server.client(LONG_SESSION_MS);
    let mut body = client::path_alone("/");
    body.put_i32(1);
    watcher.call(OpCode::AddWatch, &body).expect("a watch");
    watcher
}

/// Reads a frame without keeping it. Returns its length, or `None` if the connection ends first.
fn skip_frame(stream: &mut impl Read) -> Option<usize> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).ok()?;
    let length = u64::from(u32::from_be_bytes(length));
    (io::copy(&mut stream.take(length), &mut io::sink()).ok()? == length).then_some(length as usize)
}

/// R9. Danger: a watcher that reads at full speed is closed when a session's ephemerals go at once, or the events take memory for each
/// watcher that does not read.
#[test]
fn a_watcher_gets_all_events_of_a_burst_beside_stalled_ones() {
    let (size, name_bytes) = if is_full_size() { (100_000, 200) } else { (10_000, 2000) };
    play("ephemerals that go at once", size, |server, count| {
        let mut owner = server.client(LONG_SESSION_MS);
        create_all(&mut owner, children(0, 0), 0);
        create_all(&mut owner, children(count, name_bytes).skip(1), 1);
        let _stalled: Vec<Client> = (0..58).map(|_| recursive_watcher(server)).collect();
        let mut watcher = recursive_watcher(server);
        let cost = measure(server, || {
            owner.submit(OpCode::CloseSession, &[]);
            owner.flush().expect("an open connection");
            let mut paths: Vec<String> = (0..count).map(|_| watcher.event().1).collect();
            paths.sort();
            assert!(paths.into_iter().eq(children(count, name_bytes).skip(1)));
        });
        assert!(cost.peak_bytes < 8 * count * name_bytes + 32 * MIB, "the watchers do not share the events");
        cost
    });
}

/// R9. Danger: a long list is cut by the event of its own watch, or the lists of many clients fill the memory and hold up the others.
#[test]
fn thirty_clients_get_a_long_list_that_changes() {
    let (size, name_bytes) = if is_full_size() { (1_000_000, 37) } else { (10_000, 2000) };
    play("lists of children", size, |server, count| {
        let list_bytes = count * (4 + name_bytes);
        let mut writer = server.client(LONG_SESSION_MS);
        create_all(&mut writer, children(count, name_bytes), 0);
        let listers: Vec<Client> = (0..30).map(|_| server.client(LONG_SESSION_MS)).collect();
        let try_list = |lister: &mut Client| {
            lister.submit(OpCode::GetChildren2, &client::path_watch("/p", true));
            lister.flush().expect("an open connection");
            let mut stream = BufReader::with_capacity(MIB / 4, lister.stream());
            assert!(skip_frame(&mut stream)? > list_bytes);
            assert!(skip_frame(&mut stream)? < 100, "the event follows");
            Some(())
        };
        let list = |mut lister: Client| try_list(&mut lister).expect("the connection stays open");
        let resident = resident_bytes(server);
        let cost = measure(server, || {
            let change = || drop(writer.create("/p/new-", b"", 2).expect("a child"));
            beside(change, || {
                thread::scope(|scope| {
                    listers.into_iter().for_each(|lister| drop(scope.spawn(|| list(lister))))
                })
            });
        });
        assert!(cost.peak_bytes < 5 * list_bytes + 64 * MIB, "the lists are not bounded together");
        await_that("the memory of the lists is back", || resident_bytes(server) < resident + 48 * MIB);
        cost
    });
}

/// R5. Danger: a write waits for all the multis of many operations that another client has sent.
#[test]
fn a_write_waits_for_few_multis_of_another_client() {
    const MULTIS: usize = 92;
    let (size, data_bytes) = if is_full_size() { (10_000, 10) } else { (3000, 1) };
    play("parts of each of 92 multis", size, |server, parts| {
        let (mut noisy, mut bystander) = (server.client(LONG_SESSION_MS), server.client(LONG_SESSION_MS));
        noisy.create("/p", b"", 0).expect("a node");
        let multi =
            client::multi(&vec![(OpCode::SetData, client::set("/p", Some(&vec![7; data_bytes]), -1)); parts]);
        let xids: Vec<i32> = (0..MULTIS).map(|_| noisy.submit(OpCode::Multi, &multi)).collect();
        let (requests, mut stream) = (noisy.take_submitted(), noisy.stream().try_clone().expect("a socket"));
        // The read shows what was applied when both came; the write's zxid counts what was ordered since.
        let mut most_ahead = 0;
        let write = || {
            bystander.submit(OpCode::Exists, &client::path_watch("/", false));
            bystander.submit(OpCode::SetData, &client::set("/", None, -1));
            bystander.flush().expect("an open connection");
            let [before, own] = [(); 2].map(|()| match bystander.next() {
                Some(Incoming::Reply { zxid, err: 0, .. }) => zxid.0,
                other => panic!("{other:?}"),
            });
            most_ahead = most_ahead.max(own - before - 1);
        };
        let cost = measure(server, || {
            beside(write, || {
                thread::scope(|scope| {
                    scope.spawn(|| stream.write_all(&requests).expect("an open connection"));
                    xids.iter().for_each(|xid| drop(noisy.reply(*xid).expect("a multi")));
                });
            });
        });
        println!("a write waited for {most_ahead} multis at most");
        assert!(most_ahead as usize <= 2 * (MIB / 2).div_ceil(multi.len()), "{most_ahead} multis were ahead");
        cost
    });
}

/// W7. Danger: under a recursive watch, a change costs the square of its path's depth.
#[test]
fn deep_paths_under_a_recursive_watch_cost_their_length() {
    play("depth of a path", if is_full_size() { 10_000 } else { 3000 }, |server, depth| {
        let mut writer = server.client(LONG_SESSION_MS);
        create_all(&mut writer, (1..=depth).map(|depth| "/a".repeat(depth)), 0);
        let (path, mut watcher) = ("/a".repeat(depth), recursive_watcher(server));
        measure(server, || {
            for _ in 0..if is_full_size() { 1000 } else { 100 } {
                writer.set(&path, b"", -1).expect("the deepest node");
                assert_eq!(watcher.event().1, path);
            }
        })
    });
}

/// R5. Danger: requests that many clients have sent in part fill the memory, or keep it when those clients have gone.
#[test]
fn partly_sent_requests_are_bounded_together() {
    let size = if is_full_size() { 1000 } else { 300 };
    play_within("memoryLimit=128m", "connections that stop in a request", size, |server, count| {
        let request = client::set("/", Some(&vec![7; 1_000_000]), -1);
        let mut whole = server.client(LONG_SESSION_MS);
        let mut stalled: Vec<Client> = (0..count).map(|_| server.client(LONG_SESSION_MS)).collect();
        let cost = measure(server, || {
            for client in &mut stalled {
                client.submit(OpCode::SetData, &request);
                let (bytes, mut stream) = (client.take_submitted(), client.stream());
                stream.set_write_timeout(Some(Duration::from_millis(10))).expect("a time limit");
                // As much as the server and the sockets take.
                let _ = stream.write_all(&bytes[..bytes.len() - 1]);
            }
            drop(stalled);
            whole.call(OpCode::SetData, &request).expect("a whole request");
        });
        // Memory is exhausted at 85 % of the limit.
        let bytes_max = 128 * MIB * 85 / 100;
        assert!(cost.peak_bytes < bytes_max, "the requests take {} MiB together", cost.peak_bytes / MIB);
        cost
    });
}

fn http_get(address: SocketAddr, path: &str) -> String {
    let response = http::get(address, "localhost", path);
    assert_eq!(response.status, 200, "{path}");
    String::from_utf8(response.body).expect("UTF-8")
}

/// W25. Danger: a listing of many watches stops the client core or `/livez`, or its memory stays; or the end of their connection does.
#[test]
fn many_watches_are_listed_beside_clients_and_probes() {
    play("watches", if is_full_size() { 3_000_000 } else { 100_000 }, |server, count| {
        server.await_log(&["AdminServer: http"]);
        let log = server.log_text();
        let admin =
            log.split_once("AdminServer: http://").and_then(|(_, rest)| rest.split('/').next()?.parse().ok());
        let admin: SocketAddr = admin.expect("the AdminServer's address");
        let mut holder = server.client(LONG_SESSION_MS);
        for first in (0..count).step_by(10_000) {
            // setWatches, with no data watches, these for absent nodes, and no child watches.
            let mut body = vec![0; 12];
            body.put_i32(10_000);
            (first..first + 10_000).for_each(|number| jute::put_text(&mut body, &format!("/w/{number:020}")));
            body.put_i32(0);
            holder.call(OpCode::SetWatches, &body).expect("watches");
        }
        let (resident, mut idle) = (resident_bytes(server), server.client(LONG_SESSION_MS));
        let list = || {
            let command = |word| server.four_letter(word).expect("an answer");
            assert_eq!(
                command("wchs"),
                format!("1 connections watching {count} paths\nTotal watches:{count}\n")
            );
            for text in ["wchp", "wchc"].map(command) {
                assert!(text.matches("/w/").count() == count || text.ends_with("the answer is too long\n"));
            }
            assert!(command("dump").contains(&holder.session.to_string()));
            for path in ["/commands/watches_by_path", "/commands/watches"] {
                assert_eq!(http_get(admin, path).matches("/w/").count(), count, "{path}");
            }
        };
        let mut livez = Duration::ZERO;
        let mut cost = measure(server, || livez = beside(|| drop(http_get(admin, "/livez")), list));
        assert!(cost.peak_bytes < 200 * count + 32 * MIB, "a listing takes too much memory");
        await_that("the memory of the listings is back", || resident_bytes(server) < resident + 32 * MIB);
        let closing = measure(server, || {
            holder.close();
            await_that("the watches are gone", || server.monitor("zk_watch_count").as_deref() == Some("0"));
        });
        idle.ping();
        println!("/livez waited {} ms at most", livez.as_millis());
        cost.wait = cost.wait.max(livez).max(closing.wait);
        cost
    });
}
