"""BookKeeper with three bookies. An item is a ledger that its writer leaves open, and that the reader recovers."""

from harness.application import JavaApplication
from harness.ensemble import HOSTS
from harness.processes import Process, await_port, until
from launcher import write_properties


class BookKeeper(JavaApplication):
    artifacts = ["org.apache.bookkeeper:bookkeeper-server:4.18.2"]
    flags = [f"--add-opens=java.base/{name}=ALL-UNNAMED" for name in ("java.io", "java.nio", "sun.nio.ch")]

    def start(self) -> None:
        self.start_client()
        until("the metadata is formatted", lambda: self.call("bookies"))
        self.bookies = [self.start_bookie(port) for port in (3181, 3182, 3183)]
        until("all bookies are registered", lambda: self.call("bookies") == "3")

    def start_bookie(self, port: int) -> Process:
        config = write_properties(f"bookie{port}.conf", {
            "metadataServiceUri": f"zk+hierarchical://{HOSTS.replace(',', ';')}/ledgers", "zkTimeout": 30_000,
            "bookiePort": port, "advertisedAddress": "127.0.0.1", "allowLoopback": "true",
            "journalDirectories": f"journal{port}", "ledgerDirectories": f"ledgers{port}",
        })
        return Process(f"bookie{port}", *self.java("org.apache.bookkeeper.server.Main", "--conf", config))

    def fail_over(self) -> None:
        self.bookies[0].kill()
        until("the bookie's session has expired", lambda: self.call("bookies") == "2")
        until("its ledgers are copied", lambda: self.call("recover"))
        self.bookies[0].start()
        await_port(3181)
