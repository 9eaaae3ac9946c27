//! `zkfast ensemble --hosts`, against three hosts with sshd, an unprivileged user and throw-away keys.

use super::site::{OPERATOR, ServerTable, Site};
use std::{
    fs,
    os::unix::fs::PermissionsExt,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};
use support::{DEADLINE, Ran, SetOnDrop, network::address, session::Session};

/// The user's shell. It greets, as many do, and lets a test put something between sshd and the command.
const LOGIN: &str = "#!/bin/sh\necho Welcome\nif [ -e .hook ]; then . ./.hook; fi\nexec /bin/sh -c \"$2\"\n";

/// Keys, and the operator's ssh configuration.
const KEYS: &str = r#"
mkdir .ssh
ssh-keygen -q -t ed25519 -N '' -f ../host_key
ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519
cp .ssh/id_ed25519.pub ../authorized_keys
echo "zoo* $(cat ../host_key.pub)" > .ssh/known_hosts
printf '%s\n' 'User zk' 'KexAlgorithms curve25519-sha256' 'Ciphers aes128-gcm@openssh.com' > .ssh/config
printf '%s\n' "root:*:0:0::$PWD:/bin/sh" 'sshd:*:4241:4241::/:/bin/false' "zk:*:4242:4242::$PWD:${PWD%/*}/login" > ../passwd
printf '%s\n' zoo1 zoo2 zoo3 > hosts.txt
"#;

const SSHD: &str = r#"
chown 4242 .
mount -t tmpfs none /run && mkdir /run/sshd && chmod 755 /run
"$(command -v sshd)" -E "${PWD%/*}/$(hostname -I | cut -d ' ' -f 1).log" -f /dev/null -h "${PWD%/*}/host_key" -o "AuthorizedKeysFile ${PWD%/*}/authorized_keys" -o StrictModes=no -o PasswordAuthentication=no
await sh -c 'ss -ltn | grep :22'
"#;

/// Begins a hook: `big` says whether this connection brings the program. Its first megabyte is in `.input`.
const BIG: &str = "head -c 1000000 > .input; exec < .input; big() { [ $(wc -c < .input) = 1000000 ]; }\n";

pub(super) fn site_with_sshd() -> Option<Site> {
    let site = support::skip::is_root_to("log in as another user").then(Site::new)??;
    fs::write(site.root().join("login"), LOGIN).expect("a shell");
    fs::set_permissions(site.root().join("login"), fs::Permissions::from_mode(0o755)).expect("a mode");
    site.ok(OPERATOR, KEYS);
    for host in 0..=3 {
        site.ok(
            host,
            &format!("mount --bind ../passwd /etc/passwd\n{}", if host == OPERATOR { "" } else { SSHD }),
        );
    }
    Some(site)
}

/// Every file and directory of the three hosts, with a checksum of the small files.
fn inventory(site: &Site) -> String {
    let list = r"cd ..; find 1 2 3 -name .hook -o -name .input -o -name .waiting -o -type f -size -100 -exec cksum {} + -o -print | sort";
    site.ok(OPERATOR, list).out
}

/// Danger: the commands that the docs print do not lead to an ensemble.
#[test]
#[ignore = "needs iproute2, namespaces, nftables, root, ssh"]
fn the_first_five_minutes_work_as_printed() {
    let Some(site) = site_with_sshd() else { return };
    let page = fs::read_to_string(support::repository().join("docs/quick-start.md")).expect("the page");
    let blocks = page
        .split("<!-- over ssh -->\n```sh\n")
        .skip(1)
        .map(|rest| rest.split("```").next().unwrap_or_default());
    let logins = || {
        fs::read_to_string(site.root().join("10.99.0.1.log"))
            .expect("sshd's log")
            .matches("Accepted publickey")
            .count()
    };
    let mut seen = Vec::new();
    site.ok(OPERATOR, "rm hosts.txt");
    for line in blocks.flat_map(str::lines) {
        let (before, connections) = (inventory(&site), logins());
        let ran = site.ok(OPERATOR, line);
        assert_eq!(
            logins() - connections,
            usize::from(line.starts_with("zkfast")),
            "firewalls count connections: {line}"
        );
        site.ok(OPERATOR, "await sh -c '! ss -tn state established | grep :22'");
        println!("$ {line}\n{}", ran.out);
        let action = line.strip_prefix("zkfast ensemble ").and_then(|rest| rest.split(' ').next());
        match action {
            Some(_) if line.contains("--dry-run") => {
                ran.expect(
                    0,
                    &["copy the program, write zoo.cfg, write myid, start", "server.3=zoo3:2888:3888"],
                );
                assert_eq!(inventory(&site), before);
            }
            Some("stop") => (1..=3).for_each(|host| drop(site.ok(host, "! ss -ltn | grep :2181"))),
            Some(_) => drop(ran.leader()),
            None => {}
        }
        seen.extend(action);
    }
    assert_eq!(seen, ["start", "start", "status", "restart", "upgrade", "stop"]);
    for host in 1..=3 {
        let files = site.ok(
            host,
            "cd zkfast-ensemble; cat data/myid; stat -c %U data/version-2; ls -A . bin conf | xargs",
        );
        assert_eq!(files.out, format!("{host}\nzk\n.: bin conf data bin: zkfast conf: zoo.cfg\n"));
    }
}

/// Runs `work` while six sessions, each with an ephemeral znode, write without a pause.
fn under_load(site: &Site, work: impl FnOnce()) {
    let (is_over, ready) = (AtomicBool::new(false), std::sync::Barrier::new(7));
    let client = |number: usize| {
        site.network.hub.enter();
        let addresses = (0..3).map(|index| (address((index + number) % 3), 2181).into()).collect();
        let mut session = Session::new(addresses, 6000, Duration::from_secs(2));
        let path = format!("/held-{number}");
        let created = session.connect(DEADLINE) && session.create(&path, b"0", 1).is_ok();
        ready.wait();
        assert!(created);
        let (id, mut acknowledged) = (session.id(), 0);
        while !is_over.load(Relaxed) {
            assert!(session.connect(DEADLINE));
            acknowledged += i32::from(session.set(&path, b"1").is_ok());
            // Sleeps because the load is to be steady, and to leave the servers their CPU.
            std::thread::sleep(Duration::from_millis(5));
        }
        assert!(session.connect(DEADLINE));
        let (_, stat) = session.get(&path, false).expect("the ephemeral znode");
        assert_eq!((session.id(), session.expired), (id, 0));
        assert!(
            stat.version >= acknowledged && acknowledged > 0 && session.connections > 1,
            "{stat:?}, {acknowledged}"
        );
    };
    std::thread::scope(|scope| {
        (0..6).for_each(|number| drop(scope.spawn(move || client(number))));
        ready.wait();
        let _finish = SetOnDrop(&is_over);
        work();
    });
}

/// The ids in the order of their restarts.
fn restarted(ran: &Ran) -> Vec<usize> {
    ran.out.lines().filter_map(|line| line.strip_prefix("Restarting server ")?[..1].parse().ok()).collect()
}

/// Danger: a restart or an upgrade costs sessions or the quorum; a bad build takes one server after the other down.
#[test]
#[ignore = "needs iproute2, namespaces, nftables, root, ssh"]
fn restarts_and_upgrades_under_load_lose_no_session() {
    let Some(site) = site_with_sshd() else { return };
    // As Notepad saves it.
    let list: Vec<u8> = "\u{feff}# production\r\nzoo1\r\nzk@zoo2\r\nzoo3 10.99.0.3\r\n"
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    fs::write(site.files(OPERATOR).join("hosts.txt"), list).expect("a list");
    let dir = r#"-it's a "dir" $(touch hacked) `touch hacked` \ é*"#;
    fs::write(site.files(OPERATOR).join("dir"), dir).expect("a name");
    let ensemble = |words: &str| {
        site.run(
            OPERATOR,
            &format!("zkfast ensemble --hosts hosts.txt --dir=\"$(cat dir)\" --pause 0 {words}"),
        )
    };
    let file = |host: usize, name: &str| site.files(host).join(dir).join(name);
    let size = |host: usize| fs::metadata(file(host, "bin/zkfast")).expect("the program").len();
    let pids =
        || [1, 2, 3].map(|host| fs::read_to_string(file(host, "data/zookeeper_server.pid")).expect("a pid"));
    let leader =
        ensemble("start --set maxClientCnxns=77").expect(0, &["zoo1:2181,zoo2:2181,10.99.0.3:2181"]).leader();
    assert!(!inventory(&site).lines().any(|line| line.ends_with("/hacked")));
    let (old_size, old_pids) = (size(1), pids());

    ensemble("start --set tickTime=1000 --overwrite")
        .expect(1, &["it runs", "restart --overwrite", "Nothing was changed."]);
    ensemble("restart --set tickTime=1000")
        .expect(1, &["zoo.cfg would change. Add --overwrite", "Nothing was changed."]);
    ensemble("restart --set tickTime=soon --overwrite")
        .expect(1, &["tickTime=soon: not a whole number", "Nothing was changed."]);
    site.run(OPERATOR, "zkfast ensemble restart --hosts zoo2,zoo1,zoo3 --dir=\"$(cat dir)\" --overwrite")
        .expect(1, &["other members"]);
    assert_eq!(pids(), old_pids);

    under_load(&site, || {
        let order = restarted(
            &ensemble("restart --set tickTime=1000 --overwrite").expect(0, &["change zoo.cfg, restart"]),
        );
        assert!(order.len() == 3 && order[2] == leader, "{order:?}, leader {leader}");
        assert!(pids().iter().zip(&old_pids).all(|(new, old)| new != old));
        let config = |name: &str| fs::read_to_string(file(2, name)).expect(name);
        assert!(
            config("conf/zoo.cfg").contains("tickTime=1000\n")
                && config("conf/zoo.cfg").contains("maxClientCnxns=77\n")
        );
        assert!(config("conf/zoo.cfg.previous").contains("tickTime=2000\n"));

        // A build that passes every check, stops the old server, and does not start.
        let bad = "#!/bin/sh\nreal=${0%/*}/../../.real\n[ $1 = restart ] || exec \"$real\" \"$@\"\n\"$real\" stop \"$2\"; echo 'zkfast: a bad build'; exit 1\n";
        fs::write(site.files(OPERATOR).join("bad"), bad).expect("a program");
        (1..=3).for_each(|host| {
            fs::hard_link(file(host, "bin/zkfast"), site.files(host).join(".real")).expect("a link")
        });
        let failed = ensemble("upgrade --program bad")
            .expect(1, &["a bad build", "started again with its old files", "No server was changed."]);
        assert_eq!(restarted(&failed).len(), 1);
        assert_eq!([1, 2, 3].map(size), [old_size; 3]);

        site.ok(OPERATOR, "cp ../bin/zkfast newer; echo >> newer");
        ensemble("start --program newer")
            .expect(1, &["ensemble upgrade with the same options", "Nothing was changed."]);
        ensemble("upgrade --program newer").expect(0, &["replace the program, restart"]).leader();
        assert_eq!([1, 2, 3].map(size), [old_size + 1; 3]);
    });

    // Ctrl-C in a restart: the server in hand comes back, and no further one is touched.
    let before = pids();
    let script = "zkfast ensemble restart --hosts hosts.txt --dir=\"$(cat dir)\" --pause 60 > out & await grep -q Restarting out; kill -INT $!; wait $!";
    site.run(OPERATOR, script).expect(130, &["Done: server "]);
    assert_eq!(pids().iter().zip(&before).filter(|(new, old)| new != old).count(), 1);
    ensemble("start").leader();
    assert!(!inventory(&site).contains(".staging"));

    // With one host gone nothing is restarted, and the others can still be asked, stopped and started.
    site.ok(3, "kill $(cat ./*/data/zookeeper_server.pid) $(cat /run/sshd.pid); await sh -c '! ss -ltn | grep -E \":(22|2181) \"'");
    let running = pids();
    ensemble("restart").expect(1, &["server 3 (zoo3): cannot be reached", "Nothing was changed."]);
    ensemble("stop").expect(1, &["server 3 (zoo3): cannot be reached", "Nothing was changed."]);
    assert_eq!(pids(), running);
    assert_eq!(ensemble("status").expect(1, &["Server 3: cannot be reached"]).roles()[2], "unknown");
    ensemble("stop --skip-unreachable")
        .expect(0, &["Skipping server 3", "Stopped. The skipped servers may still run."]);
    ensemble("start --skip-unreachable").expect(0, &["2 of 3 voters"]);

    // Its replacement gets the settings of the others.
    site.ok(3, &format!("rm -r ./*\n{SSHD}"));
    ensemble("start")
        .expect(0, &["runs already", "copy the program, write zoo.cfg, write myid, start"])
        .leader();
    assert_eq!(
        fs::read(file(3, "conf/zoo.cfg")).expect("zoo.cfg"),
        fs::read(file(1, "conf/zoo.cfg")).expect("zoo.cfg")
    );
}

/// Danger: one host fails, and the others are left with half an ensemble; or an operator's files are overwritten.
#[test]
#[ignore = "needs iproute2, namespaces, nftables, root, ssh"]
fn a_host_that_fails_is_named_and_nothing_is_left_half_done() {
    let Some(site) = site_with_sshd() else { return };
    let refused = |words: &str, texts: &[&str]| {
        let before = inventory(&site);
        site.run(OPERATOR, &format!("zkfast ensemble start {words}"))
            .expect(1, texts)
            .expect(1, &["Nothing was changed"]);
        assert_eq!(inventory(&site), before, "{texts:?}");
    };
    let hook = |script: &str| fs::write(site.files(2).join(".hook"), script).expect("a hook");
    let (all, named) = ("--hosts hosts.txt", "server 2 (zoo2): ");

    site.network.link(1, false);
    refused("--hosts hosts.txt --timeout 3", &["server 2 (zoo2): cannot be reached"]);
    site.network.link(1, true);
    site.ok(OPERATOR, "ip neigh flush all");
    refused("--hosts zoo1,10.99.0.2,zoo3", &["server 2 (10.99.0.2): ", "Run ssh 10.99.0.2 once"]);
    refused(
        "--hosts zoo1,stranger@zoo2,zoo3 --ssh-config .ssh/config",
        &["server 2 (stranger@zoo2): ", "ssh-copy-id stranger@zoo2"],
    );
    site.run(OPERATOR, "zkfast ensemble --hosts zoo1,-oProxyCommand=true,zoo3")
        .expect(2, &[":2: '-oProxyCommand=true' is not a host"]);

    hook("exec sleep 600");
    refused("--hosts hosts.txt --timeout 3", &["server 2 (zoo2): cannot be reached: no reply within 3 s"]);
    hook(&format!("{BIG}if big; then sh -c \"$2\" > /dev/null 2>&1; kill $PPID; exit; fi"));
    refused(all, &["server 2 (zoo2): cannot be reached"]);
    hook("PATH=$PWD/../other:$PATH");
    site.ok(
        OPERATOR,
        "mkdir ../other; printf '#!/bin/sh\\necho Linux s390x\\n' > ../other/uname; chmod 755 ../other/uname",
    );
    refused(all, &["server 2 (zoo2): it is s390x", "--program"]);
    hook("");

    // A host whose C library lacks what the program needs.
    site.ok(2, "mount --bind /dev/null $(ldd ../bin/zkfast | awk '/libgcc_s/ { print $3 }')");
    refused(all, &[named, "the program does not run there", "libgcc_s"]);
    site.ok(2, "umount $(awk '/libgcc_s/ { print $2 }' /proc/mounts)");
    site.ok(OPERATOR, "mkdir -m 777 ../shared");
    refused("--hosts hosts.txt --dir ../shared/zk", &["is also the directory of another host"]);
    site.ok(2, "sed s/10.99.0.2/127.0.1.1/ ../hosts1 > /etc/hosts");
    refused(all, &[named, "loopback address 127.0.1.1"]);
    site.ok(2, "cat ../hosts1 > /etc/hosts");

    // Ctrl-C while the program is on its way to one host, and has arrived on another.
    hook(&format!("{BIG}if big; then : > .waiting; exec sleep 600; fi"));
    let before = inventory(&site);
    let script = "zkfast ensemble --hosts hosts.txt & await test -e ../2/.waiting; await test -e ../1/zkfast-ensemble/data/myid; kill -INT $!; wait $!";
    site.run(OPERATOR, script).expect(130, &["interrupted", "Nothing was changed."]);
    assert_eq!(inventory(&site), before);

    // Ctrl-C while a slow host is about to create its data directory. It must not do so after the rollback.
    let slow_mkdir = "#!/bin/sh\ncase $2 in */data) : > ~/.waiting; sleep 2; /bin/mkdir \"$@\"; exec rm ~/.waiting;; esac\nexec /bin/mkdir \"$@\"\n";
    fs::write(site.root().join("other/mkdir"), slow_mkdir).expect("a script");
    site.ok(OPERATOR, "chmod 755 ../other/mkdir; rm ../other/uname ../2/.waiting");
    hook("PATH=$PWD/../other:$PATH");
    let script = "zkfast ensemble --hosts hosts.txt & await test -e ../2/.waiting; kill -INT $!; wait $!";
    site.run(OPERATOR, script).expect(130, &["interrupted", "Nothing was changed."]);
    site.ok(OPERATOR, "await test ! -e ../2/.waiting");
    assert_eq!(inventory(&site), before);
    hook("");

    let leave = |script: &str| {
        site.ok(2, &format!("mkdir -p zkfast-ensemble; cd zkfast-ensemble; {script}; chown -R zk ."))
    };
    leave("mkdir -p data/version-2; echo old > data/version-2/log.1");
    refused("--hosts hosts.txt --overwrite", &[named, "has data, but no myid"]);
    leave("echo 7 > data/myid");
    refused("--hosts hosts.txt --overwrite", &[named, "myid says '7', and the server is in use"]);
    leave("rm data/version-2/log.1");
    refused(all, &[named, "myid says '7'", "--overwrite"]);
    leave(
        "echo 2 > data/myid; mkdir conf; printf '# mine\\ntickTime=1500\\nclientPort=2181\\ndataDir=%s\\n' $PWD/data > conf/zoo.cfg",
    );
    refused(all, &[named, "zoo.cfg would change. Add --overwrite"]);
    site.ok(OPERATOR, "zkfast ensemble --hosts hosts.txt --overwrite").leader();
    site.run(2, "cd zkfast-ensemble/conf; grep -c . zoo.cfg.previous; cat zoo.cfg")
        .expect(0, &["4\n# mine\ntickTime=1500\n", "server.3=zoo3:2888:3888\n"]);
}
