//! Znodes that a command creates by itself get the ACL of their parent.

use super::{
    Bench,
    restore::{as_carol, tool},
};
use std::fs;

fn lock(bench: &Bench, words: &str) -> support::Ran {
    tool(bench, &format!("lock --server {} {words} -- true", bench.server.address))
}

/// Danger: an open parent in a protected subtree lets any client replace a private znode or its own quota.
#[test]
fn new_parents_inherit_the_acl() {
    let bench = Bench::new();
    fs::write(bench.home.path().join("login"), "carol:pw").expect("a file");
    let acl = "auth::cdrwa,world:anyone:r";
    as_carol(&bench, &format!("create /app '' {acl}\nsetAcl /zookeeper/quota {acl}"));
    as_carol(&bench, "create -p /app/a/b/key secret auth::cdrwa\ncreate -p -s /app/q/\nsetquota -N 9 /app/a");
    lock(&bench, "--digest-file login /app/locks/job").ok();
    let acl_of = |path: &str| as_carol(&bench, &format!("getAcl {path}")).out;
    let quota = ["app", "app/a", "app/a/zookeeper_limits"].map(|path| format!("/zookeeper/quota/{path}"));
    let parents = ["/app/a", "/app/a/b", "/app/q", "/app/locks", "/app/locks/job"];
    for path in parents.into_iter().chain(quota.iter().map(String::as_str)) {
        assert_eq!(acl_of(path), acl_of("/app"), "{path}");
    }
    bench.run("delete /app/a/b/key").fails(1, "Insufficient permission");

    bench.run("create -p /open/a/b").ok();
    lock(&bench, "/locks/job").ok();
    assert_eq!([acl_of("/open/a"), acl_of("/locks/job")], [acl_of("/"), acl_of("/")]);
}

/// Danger: the parents get an ACL with masked hashes, which no login matches.
#[test]
fn parents_are_refused_if_their_acl_is_hidden() {
    let bench = Bench::new();
    as_carol(
        &bench,
        "create /masked '' auth::cdrwa,world:anyone:cr\ncreate /unread '' auth::r,world:anyone:c",
    );
    let as_dave = |line: &str| bench.script(&format!("addauth digest dave:pw\n{line}"));
    lock(&bench, "/masked/job").fails(125, "ADMIN permission on /masked");
    for top in ["/masked", "/unread"] {
        let command = format!("create -p {top}/a/b/c");
        let refusal = as_dave(&command).expect(1, &[&format!("would inherit the ACL of {top}")]).err;
        assert_eq!(as_carol(&bench, &format!("ls {top}")).out, "[]\n");
        let advice = refusal.rsplit_once("'zkfast cli': ").and_then(|(_, rest)| rest.lines().next());
        as_dave(advice.expect("a command")).ok();
        as_dave(&command).ok();
        as_dave(&format!("create -p {top}/leaf")).ok();
    }
}
