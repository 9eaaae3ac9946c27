"""Three servers with the timing of Apache's sample configuration, and their faults."""

import os
import signal
import time
from pathlib import Path

from launcher import REPOSITORY, apache, configure, four_letter, zkfast

from .processes import JAVA, Process, run, until

IDS = (1, 2, 3)
HOSTS = ",".join(f"127.0.0.1:218{id}" for id in IDS)
# Clients find ca.pem, and client.pem with its parts client.key and client.crt, in the working directory.
SECURE_HOSTS = ",".join(f"127.0.0.1:228{id}" for id in IDS)
JAAS_FLAG = "-Djava.security.auth.login.config=jaas.conf"
LOGIN = "org.apache.zookeeper.server.auth.DigestLoginModule required"

# The test runs in another directory.
PROGRAM = os.environ["ZKFAST_PROGRAM"] = os.path.abspath(os.environ.get("ZKFAST_PROGRAM", REPOSITORY / "target/debug/zkfast"))
COMMANDS = {"zkfast": ["env", f"JVMFLAGS={JAAS_FLAG}", *zkfast(PROGRAM)], "apache": apache(*JAVA, JAAS_FLAG)}


def metric(id: int, name: str) -> str | None:
    lines = four_letter("127.0.0.1", 2180 + id, "mntr", 10).splitlines()
    return next((line.split()[1] for line in lines if line.startswith(f"zk_{name}\t")), None)


def leader(without: int = 0) -> int:
    """Waits until all servers but one serve, and returns their leader."""

    def find() -> int | None:
        states = {metric(id, "server_state"): id for id in IDS if id != without}
        return states["leader"] if states.keys() == {"leader", "follower"} else None

    return until("the ensemble has a leader", find)


def write_credentials() -> None:
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365"
    run(*f"{new} -subj /CN=Authority -keyout ca.key -out ca.pem".split())
    for name in ("server", "client"):
        extensions = "-addext subjectAltName=DNS:localhost,IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        run(*f"{new} -subj /CN={name} -CA ca.pem -CAkey ca.key {extensions} -keyout {name}.key -out {name}.crt".split())
        Path(f"{name}.pem").write_text(Path(f"{name}.key").read_text() + Path(f"{name}.crt").read_text())
    Path("jaas.conf").write_text(f'Server {{ {LOGIN} user_app="secret"; }};\nClient {{ {LOGIN} username="app" password="secret"; }};\n')


class Ensemble:
    def __init__(self, kind: str) -> None:
        self.kind = kind
        self.servers: dict[int, Process] = {}

    def start(self) -> None:
        write_credentials()
        for id in IDS:
            Path(f"zk{id}").mkdir()
            configure(Path(f"zk{id}").resolve(), id, [f"127.0.0.1:288{peer}:388{peer}" for peer in IDS], {
                "clientPort": 2180 + id, "secureClientPort": 2280 + id,
                "admin.enableServer": "false", "4lw.commands.whitelist": "*",
                "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
                "ssl.keyStore.location": "server.pem", "ssl.trustStore.location": "ca.pem",
                # Apache refuses passwords in FIPS mode.
                "fips-mode": "false",
                "authProvider.sasl": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
            })
            self.launch(id, self.kind)
        leader()

    def launch(self, id: int, kind: str) -> None:
        self.servers[id] = Process(f"zk{id}", *COMMANDS[kind], f"zk{id}/zoo.cfg")

    def kill_leader(self) -> None:
        old = leader()
        self.servers[old].kill()
        leader(without=old)
        self.servers[old].start()
        leader()

    def freeze_leader(self) -> None:
        old = leader()
        self.servers[old].child.send_signal(signal.SIGSTOP)
        # A sleep: the fault lasts until clients with sessions of 30 s have left this server.
        time.sleep(25)
        leader(without=old)
        self.servers[old].child.send_signal(signal.SIGCONT)
        until("the old leader follows", lambda: metric(old, "server_state") == "follower")

    def roll(self, kind: str) -> None:
        """Restarts each server as `kind`, the leader last."""
        last = leader()
        for id in sorted(IDS, key=lambda id: id == last):
            self.check_digests()
            self.servers[id].kill(signal.SIGTERM)
            self.launch(id, kind)
            leader()

    def check_digests(self) -> None:
        assert [until("a server serves", lambda: metric(id, "digest_mismatches_count")) for id in IDS] == ["0"] * 3
