"""The tour of mod.rs with kazoo."""

import sys
from pathlib import Path
from queue import Queue

from kazoo.client import KazooClient
from kazoo.protocol.states import WatchedEvent, ZnodeStat

DEADLINE = 25


def main(address: str, transport: str) -> None:
    zk = KazooClient(
        address,
        timeout=30,
        connection_retry={"max_tries": -1, "max_delay": 1},
        use_ssl=transport == "tls",
        ca="ca.pem",
        certfile="client.crt",
        keyfile="client.key",
    )
    zk.start(DEADLINE)
    events: Queue[WatchedEvent] = Queue()
    for version in range(20):
        zk.get("/watched", events.put)
        zk.set_async("/watched", b"", version).get(timeout=DEADLINE)
        assert events.get(timeout=DEADLINE).type == "CHANGED"

    pairs = [(zk.set_async("/pipelined", b"", version), zk.get_async("/pipelined")) for version in range(200)]
    for version, (write, read) in enumerate(pairs, 1):
        assert write.get(timeout=DEADLINE).version == read.get(timeout=DEADLINE)[1].version == version

    for read in [zk.get_async("/large") for _ in range(5)]:
        assert read.get(timeout=DEADLINE)[0] == b"\7" * 900_000

    # kazoo drops its watches with the connection. This recipe sets them again.
    stats: Queue[ZnodeStat] = Queue()
    zk.DataWatch("/watched", lambda _, stat: stats.put(stat))
    zk.create("/ready", ephemeral=True)
    Path("ready").touch()
    assert [stats.get(timeout=DEADLINE).version for _ in range(2)] == [20, 21]
    zk.delete("/ready")
    zk.stop()


if __name__ == "__main__":
    main(*sys.argv[1:])
