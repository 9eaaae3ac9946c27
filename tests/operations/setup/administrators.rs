//! The local login and the super user, as the tools use them; and what other hosts get without either.

use super::{
    connection::{STANDALONE, START, SUPER_USER},
    site::{OPERATOR, STOCK, Site},
};
use std::{fs, os::unix::fs::PermissionsExt, process::Command};
use support::{Kind, Server, Settings, script};

const CURL: &str = "curl -q -s --noproxy '*' -o /dev/null -w %{http_code}";

/// The block of the manual's page `security` that follows `heading`.
fn blocks_after(heading: &str) -> Vec<String> {
    let page = fs::read_to_string(support::repository().join("docs/security.md")).expect("the page");
    let section = page.split_once(heading).expect(heading).1.split("\n## ").next().expect("a section");
    let blocks = section.split("```").skip(1).step_by(2);
    blocks.map(|block| block.split_once('\n').expect("a language").1.to_owned()).collect()
}

/// Danger: the manual's way to administer an ensemble from another host does not work.
#[test]
#[ignore = "needs iproute2, namespaces, nftables, openssl"]
fn manual_administers_all_members_from_another_host() {
    let Some(site) = Site::new() else { return };
    let [prepare, configure, administer] = &blocks_after("## Administer from another host")[..] else {
        panic!("the task has three steps");
    };
    site.configure(OPERATOR, STOCK);
    site.ok(OPERATOR, prepare);
    for host in 1..=3 {
        site.configure(host, STOCK);
        site.ok(host, &format!("cp ../0/admin.cfg ../0/tls/server-{host}.pem ../0/tls/ca.pem ."));
        site.ok(host, configure);
    }
    site.ok(1, "await zkfast status --cluster zoo.cfg");
    site.ok(OPERATOR, administer).expect(0, &["Wrote", "leads now"]);

    // Commands on a server's own host still need no option. Without its login file, nothing vouches for it.
    site.ok(1, "await zkfast backup own; rm data/zkfast.login");
    site.run(1, "ZKFAST_DIGEST=super:test zkfast backup other").expect(1, &["requires HTTPS", "--ca"]);
    site.ok(2, "sed -i /^clientPort=/d zoo.cfg; zkfast restart zoo.cfg; await zkfast backup own");
}

/// Danger: the lines that a refusal prints do not create a super user.
#[test]
#[ignore = "needs iproute2, namespaces, nftables, openssl"]
fn refusal_prints_the_lines_that_create_a_super_user() {
    let Some(site) = Site::new() else { return };
    site.configure(1, &format!("{STANDALONE}admin.serverAddress=0.0.0.0\n"));
    site.ok(1, START);
    let mut refusal = String::new();
    for command in ["handover", "sessions list", "sessions close 0x1", "backup taken"] {
        let ran = site.run(OPERATOR, &format!("zkfast {command} --server zoo1:2181"));
        refusal = ran.expect(1, &["Not authorized", "--digest-file super.login"]).err;
    }
    let twice = site.run(OPERATOR, "zkfast backup taken --server zoo1:2181,zoo1:8080").err;
    assert_eq!(twice.matches("openssl rand").count(), 1, "{twice}");
    let lines: Vec<&str> = refusal.lines().filter(|line| line.starts_with("  ")).collect();
    let key = site.ok(OPERATOR, &lines.join("\n")).out;
    site.ok(1, &format!("zkfast stop zoo.cfg; echo '{}' >> zoo.cfg; {START}", key.trim()));
    site.ok(OPERATOR, "zkfast backup taken --server zoo1:2181 --digest-file super.login");
}

/// Danger: of two servers on a host, a bare command uses the one that got port 8080, and sends it a password.
#[test]
#[ignore = "needs iproute2, namespaces, nftables"]
fn bare_commands_use_the_server_of_the_shell() {
    let Some(site) = Site::new() else { return };
    site.configure(1, &format!("{STANDALONE}admin.serverPort=9090\n"));
    site.ok(1, "mkdir other; printf '%s\\n' dataDir=$PWD/other/data clientPort=2182 > other/zoo.cfg");
    site.ok(1, &format!("(cd other; {START}); zkfast cli --server localhost:2182 create /other"));
    site.ok(1, &format!("{START}; zkfast cli create /own"));
    let names = |directory: &str| {
        let dump = "zkfast backup - | zkfast restore - --data-dir $d >&2; zkfast snapshot dump $d";
        site.run(1, &format!("d=$(mktemp -d -p $PWD); cd {directory}; {dump}"))
    };
    for directory in [".", "other"] {
        assert!(!names(directory).expect(0, &["/own"]).out.contains("/other"));
    }
    site.ok(1, "zkfast stop zoo.cfg");
    // The stopped server's login file names the port that the other one has now.
    site.ok(1, "sed -i s/9090/8080/ data/zkfast.login");
    for command in ["backup taken", "sessions list", "handover"] {
        site.run(1, &format!("ZKFAST_DIGEST=super:test zkfast {command}"))
            .expect(1, &["port 2181", "--server"]);
    }
    assert!(!site.ok(1, "cat other/data/*.out").out.contains("super"));
    // Without a server on the default port, the one of the installed zoo.cfg is meant.
    names("other").expect(0, &["/other"]);
}

/// Danger: a program on the same port of another address names the server's directory, and gets its login.
#[test]
#[ignore = "needs iproute2, namespaces, nftables"]
fn local_login_goes_only_to_its_own_server() {
    let Some(site) = Site::new() else { return };
    site.configure(1, STANDALONE);
    site.ok(1, "mkdir other; printf '%s\\n' dataDir=$PWD/other/data clientPort=2182 > other/zoo.cfg");
    site.ok(1, &format!("{START}; cd other; echo admin.serverAddress=127.0.0.2 >> zoo.cfg; {START}"));
    // The second server's own password, which it would accept, under the address of the first.
    let backup = "zkfast backup taken --force --server localhost:2182";
    site.ok(1, &format!("{backup}; sed -i s/127.0.0.2/127.0.0.1/ other/data/zkfast.login"));
    site.run(1, backup).expect(1, &["Not authorized"]);
}

/// Danger: the login stays the same after a restart, opens the client port, or is printed into a pipe.
#[test]
#[ignore = "needs curl, iproute2, namespaces, nftables"]
fn local_login_is_new_at_each_start_and_shown_only_at_a_terminal() {
    let Some(site) = Site::new() else { return };
    site.configure(1, STANDALONE);
    site.ok(1, &format!("{START}; cp data/zkfast.login old; zkfast stop zoo.cfg; umask 0; {START}"));
    assert_eq!(site.ok(1, "stat -c %a data/zkfast.login").out, "600\n");
    for (file, status) in [("old", "401"), ("data/zkfast.login", "200")] {
        assert_eq!(site.ok(1, &format!("{CURL} -H @{file} localhost:8080/commands/dump")).out, status);
    }
    let password = site.ok(1, "awk 'NR == 1 { printf $3 }' data/zkfast.login").out;
    // The password may begin with a hyphen.
    let log_in = format!("printf '%s\\n' 'addauth -- local {password}' whoami | zkfast cli");
    site.run(1, &log_in).expect(1, &["AuthFailed"]);

    let url = format!("http://127.0.0.1:8080/#login={password}");
    site.ok(1, "script -qec 'zkfast status' /dev/null").expect(0, &[&url]);
    assert!(!site.ok(1, "zkfast status; zkfast status --json").text().contains(&password));
    site.ok(1, "zkfast stop zoo.cfg");
    for (variable, is_shown) in [("", true), ("ZKFAST_DEFAULT_FLAGS=", false)] {
        let serve = format!("{variable} script -qfc 'echo $$ > pid; exec zkfast --cores 1 zoo.cfg' terminal");
        let wait = "await grep -q 'started in' terminal; kill $(cat pid); wait; cat terminal; rm terminal";
        let terminal = site.ok(1, &format!("{serve} > /dev/null < /dev/null & {wait}")).out;
        assert_eq!(terminal.contains("/#login="), is_shown, "{terminal}");
    }
}

/// Danger: a directory in the file's place keeps the server from serving, or leaves the AdminServer open.
#[test]
#[ignore = "needs curl, iproute2, namespaces, nftables"]
fn server_that_cannot_write_its_login_serves_without_it() {
    let Some(site) = Site::new() else { return };
    site.configure(1, &[STANDALONE, SUPER_USER].concat());
    site.ok(1, &format!("mkdir data/zkfast.login; {START}; zkfast cli create /a"));
    site.ok(1, "await grep -q 'WARN.*cannot write the local login' data/*.out");
    assert_eq!(
        site.ok(1, &format!("{CURL} -H 'Authorization: local ' localhost:8080/commands/snap")).out,
        "401"
    );
    site.ok(1, "ZKFAST_DIGEST=super:test zkfast backup taken");
}

/// Danger: another user of the host takes a backup.
#[test]
#[ignore = "needs root"]
fn another_user_of_the_host_is_no_administrator() {
    let home = support::directory();
    fs::set_permissions(home.path(), fs::Permissions::from_mode(0o755)).expect("a mode");
    let settings = Settings::with(&["admin.enableServer=true", "admin.serverPort=0"]);
    let server = Server::start(Kind::Zkfast, home.path(), &settings);
    let (program, admin) = (home.path().join("zkfast"), server.admin_url());
    fs::copy(support::program(), &program).expect("a program that every user can run");
    fs::set_permissions(home.path().join("data"), fs::Permissions::from_mode(0o755)).expect("a mode");
    for (user, code) in [("65534", 1), ("0", 0)] {
        let mut command = Command::new("setpriv");
        command.args(["--reuid", user, "--regid", user, "--clear-groups"]).arg(&program);
        let ran = script::run(command.args(["sessions", "list", "--admin-server", &admin]));
        assert_eq!(
            (ran.code, ran.err.contains("server's user or as root")),
            (code, code == 1),
            "{}",
            ran.err
        );
    }
}

/// Danger: the AdminServer shows other hosts the tree that the client port keeps from them. Or a web page
/// reads it through a browser on another host, as behind a container's published port.
#[test]
#[ignore = "needs curl, iproute2, namespaces, nftables"]
fn other_hosts_get_no_more_than_the_client_port_gives() {
    let Some(site) = Site::new() else { return };
    site.configure(1, &format!("{STANDALONE}admin.serverAddress=0.0.0.0\nclientPortAddress=zoo1\n"));
    site.ok(1, START);
    let status = |host, options: &str| site.ok(host, &format!("{CURL} {options}")).out;
    for (name, expected) in
        [("zoo1", "200"), ("localhost:8081", "200"), ("10.1.2.3", "200"), ("a.example", "403")]
    {
        assert_eq!(
            status(OPERATOR, &format!("-H 'Host: {name}' zoo1:8080/console/tree")),
            expected,
            "{name}"
        );
    }
    assert_eq!(status(OPERATOR, "-H 'Host: a.example' zoo1:8080/metrics"), "200");

    site.ok(1, &format!("zkfast stop zoo.cfg; sed -i s/=zoo1/=127.0.0.1/ zoo.cfg; {START}"));
    assert_eq!([OPERATOR, 1].map(|host| status(host, "10.99.0.1:8080/console/tree")), ["401", "200"]);

    // The whitelist counts as it is now.
    let busiest = "curl -q -s --noproxy '*' localhost:8080/console/busiest | grep -q 0x";
    let load = "for i in $(seq 500); do echo ls /; done | zkfast cli > /dev/null";
    site.ok(
        1,
        &format!(
            "shown() {{ {load}; {}; }}; await shown",
            busiest.replace(" -s ", " -s -H @data/zkfast.login ")
        ),
    );
    for (line, expected, code) in [("", "403", 1), ("4lw.commands.whitelist=cons", "200", 0)] {
        site.ok(1, &format!("echo {line} >> zoo.cfg; zkfast reload zoo.cfg"));
        assert_eq!(status(1, "localhost:8080/commands/connections"), expected);
        assert_eq!(site.run(1, &format!("{load}; {busiest}")).code, code);
    }
}

/// Danger: with `admin.trustRootAcl`, `world:anyone` or a part of the permissions makes an administrator; or
/// a page of another site uses the address of an administrator's browser.
#[test]
#[ignore = "needs curl, iproute2, namespaces, nftables"]
fn trusted_root_acl_names_administrators() {
    let Some(site) = Site::new() else { return };
    site.configure(1, &format!("{STANDALONE}admin.trustRootAcl=true\nskipACL=yes\n"));
    site.ok(1, START);
    let status = |header: &str| {
        site.ok(1, &format!("{CURL} -d '' -H '{header}' localhost:8080/commands/handover")).out
    };
    // A standalone server answers an administrator with 501.
    for (entry, expected) in
        [("world:anyone:cdrwa", "403"), ("ip:127.0.0.1:cdrw", "403"), ("ip:127.0.0.1:cdrwa", "501")]
    {
        site.ok(1, &format!("zkfast cli setAcl / world:anyone:cdrwa,{entry}"));
        assert_eq!(["Authorization: ip", "Authorization: digest a:b"].map(status), [expected; 2], "{entry}");
    }
    assert_eq!(status("Origin: http://a.example"), "401");
}
