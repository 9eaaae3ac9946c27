"""kazoo pipelines a set, 100 gets and 100 sets of 500 kB: python kazoo_pipeline.py HOST:PORT"""

import sys

from kazoo.client import KazooClient

WAIT_S = 60
COUNT = 100
# Whether a send blocks depends on how kazoo's reads and sends interleave.
ATTEMPTS = 5
FIRST, LATER = b"a" * 500_000, b"b" * 500_000

zk = KazooClient(hosts=sys.argv[1], timeout=20.0)
zk.start(timeout=WAIT_S)
states = []
zk.add_listener(states.append)
path = zk.create("/pipeline-", LATER, ephemeral=True, sequence=True)
for attempt in range(ATTEMPTS):
    print("attempt", attempt, flush=True)
    first = zk.set_async(path, FIRST)
    gets = [zk.get_async(path) for _ in range(COUNT)]
    sets = [zk.set_async(path, LATER) for _ in range(COUNT)]
    version = first.get(timeout=WAIT_S).version
    for get in gets:
        data, stat = get.get(timeout=WAIT_S)
        assert stat.version == version, f"a get returned version {stat.version} instead of {version}"
        assert data == FIRST, "a get returned a wrong value"
    versions = [result.get(timeout=WAIT_S).version for result in sets]
    assert versions == list(range(version + 1, version + 1 + COUNT)), versions
assert not states, states
print("every reply in order")
zk.stop()
