"""Patroni over TLS, with a primary and a synchronous standby. An item is a row, and a key in Patroni's shared configuration."""

import json
from pathlib import Path

from harness.application import INSTALLED, Application, install_python
from harness.ensemble import SECURE_HOSTS
from harness.postgresql import postgresql, sql
from harness.processes import Process, http, run, until

PROGRAMS = INSTALLED / "patroni/bin"


def standby() -> str:
    members = until("Patroni has a standby", lambda: [one for one in http(8001, "/cluster")["members"] if one["role"] == "sync_standby"])
    return str(members[0]["name"])


class Patroni(Application):
    def install(self) -> None:
        postgresql()
        install_python("patroni", "patroni[zookeeper,psycopg2-binary]==4.1.6")

    def start(self) -> None:
        for id in "12":
            Path(f"node{id}.yml").write_text(json.dumps({
                "scope": "test", "name": f"node{id}",
                "restapi": {"listen": f"127.0.0.1:800{id}", "connect_address": f"127.0.0.1:800{id}"},
                "zookeeper": {"hosts": SECURE_HOSTS, "use_ssl": True, "cacert": "ca.pem", "cert": "client.crt", "key": "client.key"},
                "bootstrap": {"dcs": {"synchronous_mode": True}},
                "watchdog": {"mode": "off"},
                "postgresql": {
                    "listen": f"127.0.0.1:543{id}", "connect_address": f"127.0.0.1:543{id}", "data_dir": f"{Path.cwd()}/node{id}",
                    "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
                    "parameters": {"unix_socket_directories": ".", "dynamic_shared_memory_type": "mmap"},
                },
            }))
            Process(f"node{id}", *postgresql(), PROGRAMS / "patroni", f"node{id}.yml")
        standby()
        sql("CREATE TABLE items (item int)")

    def write(self, number: int) -> None:
        sql(f"INSERT INTO items VALUES ({number})")
        run(PROGRAMS / "patronictl", "-c", "node1.yml", "edit-config", "--force", "--quiet", "--set", f"item{number}=1")

    def read(self) -> set[int]:
        config = http(8002, "/config")
        return {int(item) for item in sql("SELECT item FROM items").split() if f"item{item}" in config}

    def fail_over(self) -> None:
        new = standby()
        run(PROGRAMS / "patronictl", "-c", "node1.yml", "switchover", "--force", "--candidate", new)
        until("the standby is promoted", lambda: sql("SHOW port")[-1] == new[-1])
        until("the old primary is the standby", lambda: standby() != new)
