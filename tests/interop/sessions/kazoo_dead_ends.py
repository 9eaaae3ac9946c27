"""A kazoo client that exceeds jute.maxbuffer, and whose server is then rebuilt: see dead_ends.rs."""

import queue
import sys

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
from kazoo.protocol.states import KazooState

WAIT_S = 100
zk = KazooClient(hosts=sys.argv[1], timeout=10.0)
zk.start(timeout=WAIT_S)
states = queue.Queue()
zk.add_listener(states.put)
for _ in range(20):
    zk.set("/", b"")
try:
    zk.create("/large", bytes(3_000_000))
except KazooException as error:
    assert states.empty()
    print(type(error).__name__, "missing" if zk.exists("/large") is None else "created", flush=True)
seen = [states.get(timeout=WAIT_S) for _ in range(3)]
assert seen == [KazooState.SUSPENDED, KazooState.LOST, KazooState.CONNECTED], seen
print(zk.create("/again"), flush=True)
zk.stop()
