"""Two clients of different servers want one lock, and the disk of the first one's server hangs while it holds it.

    kazoo_locks.py FIRST_HOST:PORT SECOND_HOST:PORT

Prints "held" when the first has the lock, and waits for a line that says that the disk hangs. kazoo's default timings.
Then prints what became of the two, in seconds since that line, and fails if both believe that they hold it.
"""

import os
import sys
import threading
import time

from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import LockTimeout
from kazoo.recipe.lock import Lock

DEADLINE_S = 90


def main(first_host, second_host):
    first, second = KazooClient(hosts=first_host), KazooClient(hosts=second_host)
    told = []
    first.add_listener(lambda state: told.append((time.monotonic(), state)))
    for client in (first, second):
        client.start(timeout=30)
    Lock(first, "/lock", "first").acquire()
    told.clear()
    print("held", flush=True)
    assert sys.stdin.readline() == "hangs\n", "nobody says that the disk hangs"
    threading.Thread(target=end_with_parent, daemon=True).start()
    hung = time.monotonic()
    try:
        Lock(second, "/lock", "second").acquire(timeout=DEADLINE_S)
    except LockTimeout:
        print("the second never has the lock", flush=True)
        return
    taken = time.monotonic()
    before = [(when, state) for when, state in told if when < taken]
    state = first.state
    told_at = "%s after %.1f s" % (before[0][1], before[0][0] - hung) if before else "nothing"
    print("the first was told %s; the second has the lock after %.1f s" % (told_at, taken - hung), flush=True)
    assert before and state != KazooState.CONNECTED, "two clients hold one lock: the first is %s still" % state


def end_with_parent():
    # Whatever the clients are doing: the parent holds the other end.
    sys.stdin.read()
    os._exit(1)


if __name__ == "__main__":
    main(*sys.argv[1:])
    # Its server may not take a goodbye.
    os._exit(0)
