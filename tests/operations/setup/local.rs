//! `zkfast ensemble` on one machine.

use super::site::{OPERATOR, ServerTable, Site};
use support::await_that;

/// Danger: the first command that a newcomer types fails, or leaves servers that nothing stops.
#[test]
#[ignore = "needs curl, iproute2, namespaces, nftables"]
fn one_command_gives_three_servers_with_their_consoles() {
    let Some(site) = Site::new() else { return };
    let run = |script: &str| site.run(OPERATOR, script);
    run("zkfast ensemble status").expect(1, &["there is no ensemble in zkfast-ensemble"]);
    run("zkfast ensemble --dry-run; test ! -e zkfast-ensemble")
        .expect(0, &["write zoo.cfg, write myid, start", "admin.serverPort=8083"]);

    // A port that is taken stops all three.
    run("printf '%s\\n' dataDir=other clientPort=2192 > other.cfg; zkfast start other.cfg").expect(0, &[]);
    run("zkfast ensemble").expect(1, &["server 2: port 2192 is taken", "Nothing was changed."]);
    run("zkfast stop other.cfg; test ! -e zkfast-ensemble").expect(0, &[]);

    let addresses = "Clients connect to 127.0.0.1:2191,127.0.0.1:2192,127.0.0.1:2193\n";
    let started = run("ZOOPIDFILE=$PWD/one.pid zkfast ensemble").expect(0, &[addresses]);
    started.leader();
    let consoles: Vec<_> = started
        .out
        .lines()
        .filter_map(|line| line.strip_prefix("Console of server ")?.split_once(": "))
        .collect();
    assert_eq!(consoles.len(), 3, "{}", started.out);
    for (_, url) in consoles {
        run(&format!("curl --noproxy '*' -fsS {url}")).expect(0, &["<title>"]);
    }
    run("zkfast cli -server 127.0.0.1:2191 create /kept here; zkfast ensemble").expect(0, &["runs already"]);
    run("zkfast ensemble --servers 5").expect(1, &["other members", "Nothing was changed."]);
    run("zkfast ensemble stop; ! ss -ltn | grep 127.0.0.1").expect(0, &["Stopped."]);
    assert_eq!(run("zkfast ensemble status").expect(1, &["No quorum"]).roles(), ["down"; 3]);

    // A copy must not run on the original's data.
    run("cp -a zkfast-ensemble copy; zkfast ensemble --dir copy")
        .expect(1, &["moved or copied", "Nothing was changed."]);
    // Its first server's configuration, with mistakes.
    let check = |edit: &str| {
        run(&format!("sed '{edit}' zkfast-ensemble/1/conf/zoo.cfg > bad.cfg; zkfast check bad.cfg"))
    };
    check("/^server/d; 1i clientPort=2191").expect(1, &["has the data of a member of an ensemble"]);
    check("s/^admin.serverPort=.*/admin.serverPort=2191/")
        .expect(0, &["is also another port of this server"]);
    check("/^dataDir/{p; s,dataDir=.*,dataLogDir=copy/2/data,}").expect(1, &["are not swapped"]);

    // Two servers that have lost their data must not outvote the third; one gets it back.
    run("cd zkfast-ensemble; mv 2 two; rm -r 3").expect(0, &[]);
    run("zkfast ensemble").expect(1, &["server 2, server 3: no data", "Nothing was changed."]);
    run("mv zkfast-ensemble/two zkfast-ensemble/2; zkfast ensemble").expect(0, &["127.0.0.1:8083"]).leader();
    run("zkfast cli -server 127.0.0.1:2193 get /kept").expect(0, &["here\n"]);
}

/// Danger: a restart takes the quorum away.
#[test]
#[ignore = "needs iproute2, namespaces, nftables"]
fn two_servers_are_not_restarted_one_by_one() {
    let Some(site) = Site::new() else { return };
    site.run(OPERATOR, "zkfast ensemble --servers 2 --ports 7000,7100,7200,7300")
        .expect(0, &["127.0.0.1:7000,127.0.0.1:7001\n"]);
    site.run(OPERATOR, "zkfast ensemble restart")
        .expect(1, &["loses its quorum when one server restarts", "Nothing was changed."]);
}

/// Danger: after a reconfiguration the commands and the console go by the first members, or write those back.
#[test]
#[ignore = "needs curl, iproute2, namespaces, nftables"]
fn the_commands_and_the_console_follow_a_reconfiguration() {
    let Some(site) = Site::new() else { return };
    let ok = |script: &str| {
        site.ok(
            OPERATOR,
            &format!("members() {{ zkfast members \"$@\" --server 127.0.0.1:2191; }}\n{script}"),
        )
    };
    ok("zkfast ensemble --set reconfigEnabled=true --set skipACL=yes");
    ok(
        "members add '4=127.0.0.1:2884:3884;127.0.0.1:2194'; zkfast ensemble; members promote 4; members remove 2",
    );
    let ids = |members: &serde_json::Value| -> Vec<_> {
        members.as_array().expect("members").iter().map(|member| member["id"].clone()).collect()
    };
    assert_eq!(ids(&ok("zkfast ensemble status --json").json()["members"]), [1, 3, 4]);
    // Only a probe tells a member's version.
    let get = "curl --noproxy '*' -fsS http://127.0.0.1:8081";
    await_that("the console has asked server 4", || {
        let servers = &ok(&format!("{get}/console/status")).json()["servers"];
        ids(servers) == [1, 3, 4] && servers[2]["version"].is_string()
    });
    let view = ok(&format!("{get}/commands/voting_view")).json();
    assert_eq!(
        view["current_config"].as_object().expect("voters").keys().collect::<Vec<_>>(),
        ["1", "3", "4"]
    );

    site.run(OPERATOR, "zkfast ensemble restart --servers 3 --overwrite")
        .expect(1, &["Nothing was changed."]);
    ok("zkfast ensemble restart --pause 0 --set maxClientCnxns=70 --overwrite").leader();
    ok("grep -q ^dynamicConfigFile= zkfast-ensemble/4/conf/zoo.cfg; members list").leader();
    // The server that was removed is stopped too, and not started again.
    ok("zkfast ensemble stop; ! ss -ltn | grep 127.0.0.1");
    ok("zkfast ensemble").expect(0, &["127.0.0.1:2191,127.0.0.1:2193,127.0.0.1:2194\n"]);
}

/// Danger: the status omits the TLS port, or the command waits for a member that it cannot ask.
#[test]
#[ignore = "needs iproute2, namespaces, nftables"]
fn member_with_only_a_tls_port_is_shown_at_that_port() {
    let Some(site) = Site::new() else { return };
    let run = |script: &str| site.run(OPERATOR, script);
    run("zkfast ensemble --set reconfigEnabled=true --set skipACL=yes").expect(0, &[]);
    let line = "2=127.0.0.1:2882:3882;;127.0.0.1:2392";
    run(&format!("zkfast members add '{line}' --server 127.0.0.1:2191 --force --timeout 3600"))
        .expect(1, &["the change is committed, but server 2 cannot be asked", "only a TLS port", "--ca"]);
    await_that("the status has the port", || run("zkfast ensemble status").out.contains("127.0.0.1:2392"));
}
