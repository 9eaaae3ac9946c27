//! Machines whose network is not the usual one. Each test has a network of its own, whose processes end with it.

use std::process::Command;
use support::script;

/// Runs a script in which `zkfast` is the program, and `await FILE` waits until that server has a mode.
fn in_own_network(commands: &str) {
    if !support::skip::is_root_to("make a network") {
        return;
    }
    let whole = format!(
        "ip link set lo up
        zkfast() {{ \"$0\" \"$@\"; }}
        await() {{ for _ in $(seq 300); do zkfast status $1 && return; sleep 0.1; done; cat */*.out; return 1; }}
        {commands}"
    );
    let home = support::directory();
    let mut command = Command::new("unshare");
    command.args([
        "--net",
        "--pid",
        "--mount-proc",
        "--kill-child",
        "bash",
        "-ec",
        &whole,
        support::program(),
    ]);
    script::transcript(command.current_dir(home.path()));
}

/// Danger: with `net.ipv6.bindv6only=1` a server on all addresses refuses clients of IPv4.
#[test]
#[ignore = "needs iproute2, namespaces, root"]
fn all_addresses_are_of_both_families_whatever_the_kernel_prefers() {
    in_own_network(
        "echo 1 > /proc/sys/net/ipv6/bindv6only
        printf '%s\n' dataDir=data clientPort=2181 > zoo.cfg
        zkfast start zoo.cfg
        await zoo.cfg
        : > /dev/tcp/127.0.0.1/2181
        : > /dev/tcp/::1/2181",
    );
}

/// Danger: the zone of an address is dropped, without which the kernel neither binds nor dials it.
#[test]
#[ignore = "needs iproute2, namespaces, root"]
fn members_meet_at_addresses_with_a_zone() {
    in_own_network(
        "for id in 1 2; do
            ip address add fe80::$id/64 dev lo nodad
            mkdir $id; echo $id > $id/myid
            printf '%s\n' dataDir=$id clientPort=218$id initLimit=10 syncLimit=5 \
                'server.1=[fe80::1%lo]:2881:3881' 'server.2=[fe80::2%lo]:2882:3882' > $id.cfg
            zkfast start --overprovisioned $id.cfg
        done
        await 1.cfg",
    );
}

/// Danger: a health check reports a serving server as down, because it cannot read the address that the
/// server has bound.
#[test]
#[ignore = "needs iproute2, namespaces, root"]
fn status_reaches_each_spelling_of_the_client_address() {
    in_own_network(
        "ln -s \"$0\" zkServer.sh
        reach() {
            printf '%s\n' dataDir=data clientPort=2181 \"clientPortAddress=$1\" > zoo.cfg
            zkfast start --cores 1 ./zoo.cfg
            ./zkServer.sh status ./zoo.cfg
            zkfast status --cluster ./zoo.cfg
            zkfast stop ./zoo.cfg
        }
        for address in '[::]' '[::1]' '[::ffff:127.0.0.1]' ::ffff:0.0.0.0; do reach \"$address\"; done
        JVMFLAGS=-Djava.net.preferIPv4Stack=true reach ::",
    );
}

/// Danger: a member cannot bind an IPv4-mapped address, which Java reads as the IPv4 address. Or
/// `status` follows `clientPort` to localhost, where server 2 does not listen.
#[test]
#[ignore = "needs iproute2, namespaces, root"]
fn members_meet_at_ipv4_mapped_addresses() {
    in_own_network(
        "echo 1 > /proc/sys/net/ipv6/bindv6only
        for id in 1 2; do
            mkdir $id; echo $id > $id/myid
            printf '%s\n' dataDir=$id clientPort=2181 initLimit=10 syncLimit=5 admin.enableServer=false > $id.cfg
            for other in 1 2; do
                host=[::ffff:127.0.0.$other]
                echo \"server.$other=$host:2888:3888;$host:2181\" >> $id.cfg
            done
            zkfast start --overprovisioned $id.cfg
        done
        await 1.cfg
        await 2.cfg | grep -F 'Client address: ::ffff:127.0.0.2'
        zkfast status --cluster 1.cfg",
    );
}
