//! What Apache does not tell: numbers by operation, by stage and by core, and who is busiest.

use super::{LINES, ask, command, fresh};
use serde_json::Value;
use std::time::Duration;
use support::{
    Client, Kind, await_that, client,
    cluster::{Cluster, Shape},
};
use zkfast_wire::OpCode;

/// Sends the same request so many times, does something `meanwhile`, and takes the answers.
pub fn repeat(client: &mut Client, op: OpCode, body: &[u8], times: usize, meanwhile: impl FnOnce()) {
    let xids: Vec<i32> = (0..times).map(|_| client.submit(op, body)).collect();
    client.flush().expect("requests");
    meanwhile();
    xids.into_iter().for_each(|xid| drop(client.reply(xid).expect("an answer")));
}

/// Freezes the followers during `meanwhile`, and lets a write on the leader wait for the pause
/// `large_session_close`. That pause needs no heavy load.
pub fn while_writes_pause(cluster: &Cluster, meanwhile: impl FnOnce()) {
    const EPHEMERAL_SEQUENTIAL: i32 = 3;
    let leader = cluster.leader();
    let freeze = |is_frozen| {
        (0..3).filter(|index| *index != leader).for_each(|index| cluster.server(index).freeze(is_frozen))
    };
    let proposals = || cluster.server(leader).monitor("zk_proposal_count");
    let [mut owner, mut writer] = [(); 2].map(|()| cluster.server(leader).client(30_000));
    let create = client::create("/lock-", None, &[zkfast_wire::Acl::OPEN], EPHEMERAL_SEQUENTIAL);
    owner.call_all(std::iter::repeat_n((OpCode::Create, &create), 4096));
    let before = proposals();
    freeze(true);
    owner.submit(OpCode::CloseSession, &[]);
    owner.flush().expect("a request");
    await_that("the end of the session is proposed", || proposals() != before);
    repeat(&mut writer, OpCode::SetData, &client::set("/", None, -1), 1, || {
        meanwhile();
        freeze(false);
    });
}

/// Danger: panels of Apache's dashboard stay empty, or show requests that failed.
#[test]
fn traffic_is_counted_by_namespace_and_stages_have_apache_s_names() {
    let (server, address) = fresh(&[]);
    let mut client = server.client(10_000);
    for path in ["/brokers", "/brokers/ids", "/config"] {
        client.create(path, &[0; 100], 0).expect("a node");
    }
    command(address, "stat_reset");
    let set = client::set("/brokers/ids", Some(&[1; 10]), -1);
    repeat(&mut client, OpCode::SetData, &set, 600, || ());
    repeat(&mut client, OpCode::GetData, &client::path_watch("/config", false), 7, || ());
    assert_eq!([client.get("/missing", false).err(), client.set("/missing", b"", -1).err()], [Some(-101); 2]);
    let child = |index| {
        (OpCode::Create, client::create(&format!("/config/{index}"), None, &[zkfast_wire::Acl::OPEN], 0))
    };
    client.call(OpCode::Multi, &client::multi(&(0..2000).map(child).collect::<Vec<_>>())).expect("nodes");
    let told = command(address, "monitor");
    // Length, header, data and stat.
    assert_eq!(told["sum_config_read_per_namespace"], 7 * (4 + 16 + 104 + 68));
    assert_eq!(told["sum_brokers_write_per_namespace"], 600 * set.len());
    assert_eq!(told["cnt_config_write_per_namespace"], 2000);
    assert!(told["cnt_brokers_read_per_namespace"] == 0 && !told.to_string().contains("missing"), "{told}");
    for name in ["prep_processor_request_queued", "sync_processor_request_queued", "request_commit_queued"] {
        assert_eq!(told[name], 602, "{name}");
    }
    assert_eq!(told["cnt_sync_processor_queue_flush_time_ms"], told["cnt_fsynctime"]);
    assert!(told["cnt_prep_process_time"].as_u64() >= Some(256), "{told}");

    repeat(&mut client, OpCode::GetChildren, &client::path_watch("/config", false), 5, || ());
    let told = command(address, "monitor");
    assert_eq!(
        ["hits", "misses"].map(|end| &told[format!("response_packet_get_children_cache_{end}")]),
        [4, 1]
    );
}

/// Danger: an operator looks for the client that floods the server, and is shown another.
#[test]
fn operations_paths_and_sessions_are_told_apart() {
    let (server, address) = fresh(&[]);
    let (mut reader, mut writer) = (server.client(10_000), server.client(10_000));
    for path in ["/hot", "/warm"] {
        writer.create(path, b"", 0).expect("a node");
    }
    // One of any 511 requests is picked.
    repeat(&mut writer, OpCode::SetData, &client::set("/warm", None, -1), 600, || ());
    (0..20)
        .for_each(|_| repeat(&mut reader, OpCode::GetData, &client::path_watch("/hot", false), 1000, || ()));
    let told = command(address, "monitor");
    for (name, count) in [("get", 20_000), ("set", 600), ("create", 2)] {
        assert_eq!(told[format!("cnt_{name}_operation_latency_us")], count, "{name}");
    }
    assert!(told["cnt_readlatency"] == 20_000 && told["cnt_updatelatency"] == 602, "{told}");
    let of_cores = (0..64).filter_map(|core| told[format!("client_{core}_core_packets_received")].as_u64());
    assert_eq!(told["packets_received"], of_cores.sum::<u64>());
    assert!(told["resident_bytes_per_znode"].as_u64() > Some(1000), "{told}");

    let text =
        ask(address, "GET /console/busiest HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").2;
    let busiest: Value = serde_json::from_str(&text).expect("JSON");
    let (paths, sessions) = (&busiest["paths"], &busiest["sessions"]);
    assert!(paths[0]["path"] == "/hot" && paths[0]["reads_per_second"].as_u64() > Some(100), "{text}");
    assert!(paths[1]["path"] == "/warm" && paths[1]["reads_per_second"] == 0, "{text}");
    assert_eq!(sessions[0]["session"], reader.session.to_string());
    assert_eq!(sessions[1]["session"], writer.session.to_string());
}

/// Danger: the time of writes is put down to a stage that they never went through.
#[test]
fn write_latency_is_reported_per_stage() {
    let shape = Shape { sync_limit_ticks: Some(50), ..Shape::with(&LINES) };
    let cluster = Cluster::start(&[Kind::Zkfast; 3], shape);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let told = |index, name: &str| {
        command(cluster.server(index).admin_address(), "monitor")[name].as_u64().expect("a number")
    };
    let freeze = |is_frozen| {
        (0..3).filter(|index| *index != leader).for_each(|index| cluster.server(index).freeze(is_frozen))
    };
    let set = client::set("/", None, -1);
    let mut client = cluster.server(leader).client(10_000);
    freeze(true);
    repeat(&mut client, OpCode::SetData, &set, 512, || {
        await_that("the leader has them on disk", || told(leader, "sum_flush_transactions") > 512);
        // It sleeps, for this is how long the others are gone.
        std::thread::sleep(Duration::from_millis(200));
        freeze(false);
    });
    assert!(told(leader, "max_quorum_write_stage_time") >= 100);
    assert_eq!(told(leader, "cnt_leader_write_stage_time"), 0);
    repeat(&mut cluster.server(follower).client(10_000), OpCode::SetData, &set, 2000, || ());
    assert!(told(follower, "cnt_leader_write_stage_time") > 0);
    assert_eq!(told(follower, "cnt_queue_write_stage_time"), 0);
}
