//! What the shell has beyond zkCli 3.8, and where it differs on purpose.

use super::Bench;
use serde_json::json;
use std::{
    io::{BufRead, BufReader},
    process::Stdio,
};
use support::{Piped, Ran, client::create};
use zkfast_wire::{Acl, OpCode};

const TREE: &str = "create /t abc\ncreate /t/a 12345\ncreate /t/a/x.lock needle\ncreate /t/a/y\ncreate /t/b\ncreate /t/b/z.lock hay\n";

#[test]
fn tree_find_and_du_describe_a_subtree() {
    let bench = Bench::new();
    bench.script(TREE).ok();
    let mut owner = bench.server.client(10_000);
    owner.create("/t/e", b"", 1).expect("an ephemeral");
    let drawn = "/t\n├── a\n│   ├── x.lock\n│   └── y\n├── b\n│   └── z.lock\n└── e  (ephemeral)\n";
    assert_eq!(bench.run("tree /t").ok(), drawn);
    assert_eq!(bench.run("tree -d 0 /t/a").ok(), "/t/a  (2 children)\n");
    assert_eq!(bench.run("find /t -name *.l?ck").ok(), "/t/a/x.lock\n/t/b/z.lock\n");
    assert_eq!(bench.run("find -name *o*k -data eed").ok(), "/t/a/x.lock\n");
    assert_eq!(bench.run("find /t -type ephemeral").ok(), "/t/e\n");
    assert_eq!(bench.run("find /t -type p -maxdepth 1").ok(), "/t\n/t/a\n/t/b\n");
    assert_eq!(bench.run("du /t").ok(), "11\t3\t/t/a\n3\t2\t/t/b\n0\t1\t/t/e\n17\t7\t/t\n");
    assert_eq!(
        bench.run("du -d 0 /t --output json").json_lines(),
        [json!({ "path": "/t", "bytes": 17, "nodes": 7 })]
    );
    bench.run("tree /missing").fails(1, "Node does not exist: /missing");
    bench.run("find /t *.lock").fails(1, "find [path]");

    bench.run("setAcl /t/a world:anyone:a").ok();
    let partial = bench.run("find /t");
    assert_eq!(partial.out, "/t\n/t/a\n/t/b\n/t/b/z.lock\n/t/e\n");
    partial.fails(1, "Insufficient permission : /t/a");
}

#[test]
fn json_has_one_object_for_each_result_and_error() {
    let bench = Bench::new();
    let script = "create /j hi\nset -b /j AP8\nget /j\ncreate /j/null\nget /j/null\nls -w /j\ndelete /j/null\ngetAcl /j\nwhoami";
    let lines = Ran::of(&mut bench.command(&["--output", "json"]), script).json_lines();
    assert_eq!(lines[0], json!({ "path": "/j" }));
    assert_eq!((&lines[2]["dataBase64"], &lines[2]["stat"]["dataVersion"]), (&json!("AP8="), &json!(1)));
    assert_eq!(lines[4].get("data"), Some(&json!(null)));
    assert_eq!(lines[5]["children"], json!(["null"]));
    assert_eq!((&lines[6]["event"], &lines[6]["path"]), (&json!("NodeChildrenChanged"), &json!("/j")));
    assert_eq!(lines[7]["acl"], json!([{ "scheme": "world", "id": "anyone", "perms": "cdrwa" }]));
    assert_eq!(lines[8], json!({ "identities": [{ "scheme": "ip", "user": "127.0.0.1" }] }));
    let error = r#"{"error":"Node does not exist: /no","code":"NONODE","path":"/no"}"#;
    assert_eq!(
        bench.run("--output=json get /no"),
        Ran { code: 1, out: String::new(), err: format!("{error}\n") }
    );
}

#[test]
fn binary_data_goes_in_and_out_as_in_zk_cli_3_9() {
    let bench = Bench::new();
    assert_eq!(bench.script("create /b\nset -b /b AAH/aGk\nget -b /b").ok(), "AAH/aGk=\n");
    let dump = [
        "         +-------------------------------------------------+",
        "         |  0  1  2  3  4  5  6  7  8  9  a  b  c  d  e  f |",
        "+--------+-------------------------------------------------+----------------+",
        "|00000000| 00 01 ff 68 69                                  |...hi           |",
        "+--------+-------------------------------------------------+----------------+\n",
    ];
    assert_eq!(bench.run("get -x /b").ok(), dump.join("\n"));
}

/// Danger: a typing mistake ends the session; a failure has exit code 0; a version that protects a node is ignored.
#[test]
fn mistakes_and_failures_are_reported_and_the_session_goes_on() {
    let bench = Bench::new();
    let ran =
        bench.keep_going("\u{feff}create /m x\r\ndelete -v abc /m\nset -b /m !!!\nredo x\nget /m\n  \n");
    assert_eq!((ran.code, ran.out.as_str(), ran.err.lines().count()), (1, "x\n", 4), "{ran:?}");
    bench.run("delete /m 7").fails(1, "version No is not valid : /m");
    bench
        .script("create /m/kept\nsetAcl /m world:anyone:ra\ndeleteall /m")
        .fails(1, "Insufficient permission : /m/kept");
    bench.run("setAcl -R -v 9 /m world:anyone:r").fails(1, "version No is not valid : /m/kept");
    bench.run("setquota -n 0 /m").fails(1, "greater than zero");
    bench.run("addauth nonsense x").fails(1, "AuthFailed");
    assert_eq!(
        bench.keep_going("close\nls /"),
        Ran { code: 1, out: "Not connected\n".into(), err: String::new() }
    );
    bench.run("getacl /m").fails(127, "Did you mean 'getAcl'?");
    bench.run("-sever x").fails(2, "did you mean -server?");
    bench.run("-server a:b ls /").fails(2, "'b' is not a port");
    bench.script("get /missing\nquit\nls /").fails(1, "/missing");
    assert!(bench.run("help du").ok().contains("du [-d depth] [path]"));
    assert!(Ran::of(&mut support::zkfast(&["help", "cli"]), "").ok().contains("-waitforconnection"));
    Ran::of(&mut support::zkfast(&["ls", "/"]), "").fails(2, "'zkfast cli ls'");
}

#[test]
fn watch_prints_changes_as_they_happen() {
    let bench = Bench::new();
    let mut watcher = Piped::with_stderr(&mut bench.command(&["watch", "-n", "3", "/w"]));
    watcher.expect("Watching /w");
    bench.script("create /other\ncreate /w").ok();
    assert!(watcher.expect(" /").ends_with(" NodeCreated /w"));
    bench.script("create /w/x\nset /w/x 1\ndelete /w/x").ok();
    assert!(watcher.expect(" /").ends_with(" NodeCreated /w/x"));
    assert!(watcher.expect(" /").ends_with(" NodeDataChanged /w/x"));
    assert_eq!(watcher.exit_code(), Some(0));
}

/// Danger: with many nodes, long names or a deep tree, both ends wait to write, a multi is too large, or a stack overflows.
#[test]
#[ignore = "slow"]
fn large_subtrees_are_listed_copied_and_deleted() {
    let bench = Bench::new();
    let wide = (0..3000).map(|index| format!("/big/{index:01500}"));
    let deep = (1..=1500).map(|depth| format!("/big{}", "/d".repeat(depth)));
    let paths: Vec<String> = ["/big".to_owned()].into_iter().chain(wide).chain(deep).collect();
    let mut client = bench.server.client(10_000);
    for batch in paths.chunks(200) {
        let submit =
            |path: &String| client.submit(OpCode::Create, &create(path, Some(&[7; 2000]), &[Acl::OPEN], 0));
        let xids: Vec<_> = batch.iter().map(submit).collect();
        client.flush().expect("the server reads");
        for xid in xids {
            client.reply(xid).expect("a node");
        }
    }
    assert_eq!(bench.run("ls -R /big").ok().lines().count(), paths.len());
    bench.script("export /big big.jsonl\nimport /copy big.jsonl").ok();
    assert_eq!(bench.run("du -d 0 /copy").ok(), format!("{}\t{}\t/copy\n", 2000 * paths.len(), paths.len()));

    let mut command = bench.command(&["find", "/big"]);
    let mut head = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the shell");
    let first = BufReader::new(head.stdout.take().expect("a pipe")).lines().next();
    assert_eq!(first.expect("a line").expect("text"), "/big");
    let ended = head.wait_with_output().expect("its end");
    assert_eq!(
        (ended.status.code(), ended.stderr),
        (Some(141), Vec::new()),
        "a reader that leaves is no error to print"
    );

    assert_eq!(bench.script("deleteall /big\ndeleteall /copy\nls /").ok(), "[zookeeper]\n");
}
