"""Three versions of embedded ClickHouse that share a KeeperMap. An item is a row from each, and each must read all three."""

import json
from pathlib import Path

from harness.application import INSTALLED, Application, install_python
from harness.ensemble import IDS
from harness.processes import Process
from launcher import REPOSITORY, TOOLS

OLDER = {"clickhouse-25.8": "chdb==4.0.1", "clickhouse-26.3": "chdb-core==26.3.0"}
CREATE = "CREATE TABLE IF NOT EXISTS items (key String, item UInt64) ENGINE = KeeperMap('/items') PRIMARY KEY key"


def query(server: Process, sql: str) -> str:
    answer = json.loads(server.call(sql))
    assert "rows" in answer, answer
    return str(answer["rows"])


class ClickHouse(Application):
    migrates = True

    def install(self) -> None:
        for name, package in OLDER.items():
            install_python(name, package)

    def start(self) -> None:
        nodes = "".join(f"<node><host>127.0.0.1</host><port>218{id}</port></node>" for id in IDS)
        config, script = Path("config.xml").resolve(), REPOSITORY / "tests/interop/clickhouse/run_sql.py"
        config.write_text(f"<clickhouse><zookeeper>{nodes}</zookeeper><keeper_map_path_prefix>/maps</keeper_map_path_prefix></clickhouse>")
        homes = {**{name: INSTALLED / name for name in OLDER}, "clickhouse": TOOLS / "python"}
        self.servers = [Process(name, home / "bin/python", script, name, config, answers=True) for name, home in homes.items()]
        for server in self.servers:
            query(server, CREATE)

    def write(self, number: int) -> None:
        for server in self.servers:
            query(server, f"INSERT INTO items SELECT concat(version(), '/{number}'), {number}")

    def read(self) -> set[int]:
        sql = "SELECT item FROM items GROUP BY item HAVING count() = 3"
        return set.intersection(*(set(map(int, query(server, sql).split())) for server in self.servers))

    def fail_over(self) -> None:
        """A KeeperMap has no active server, so each one is killed in turn."""
        for server in self.servers:
            with server.lock:
                server.kill()
                server.start()
            query(server, CREATE)
