"""Writes versions of a znode all the time, and reports what it has noticed: see mod.rs."""

import sys
import threading
import time

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException

DEADLINE_S = 30
WRITES_PER_REPORT = 20


class Writer:
    def __init__(self, address: str) -> None:
        self.troubles = 0
        self.longest_s = 0.0
        self.writes = 0
        self.progress = threading.Condition()
        self.client = KazooClient(address, timeout=8)
        self.client.start(DEADLINE_S)
        self.client.add_listener(self.note)
        self.client.create("/kazoo", ephemeral=True)

    def note(self, trouble: object) -> None:
        print(f"kazoo: {trouble!r}", file=sys.stderr)
        self.troubles += 1

    def write(self) -> None:
        version, last = 0, time.monotonic()
        while True:
            # Sleeps to pace the writes, which must not starve the election of CPU.
            time.sleep(0.002)
            try:
                version = self.client.set("/kazoo", b"", version).version
            except KazooException as error:
                self.note(error)
                version = -1
                continue
            with self.progress:
                now = time.monotonic()
                self.longest_s, last = max(self.longest_s, now - last), now
                self.writes += 1
                self.progress.notify()

    def report(self) -> None:
        with self.progress:
            wanted = self.writes + WRITES_PER_REPORT
            if not self.progress.wait_for(lambda: self.writes >= wanted, DEADLINE_S):
                sys.exit("kazoo: no write succeeds")
            print(self.troubles, round(self.longest_s * 1000), flush=True)
            self.longest_s = 0.0


def main() -> None:
    writer = Writer(sys.argv[1])
    threading.Thread(target=writer.write, daemon=True).start()
    for _ in sys.stdin:
        writer.report()


if __name__ == "__main__":
    main()
