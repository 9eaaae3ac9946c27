"""Helix with three nodes, each a participant and a controller. An item is a resource whose partitions are all online."""

from harness.application import JavaApplication
from harness.processes import Process, until


class Helix(JavaApplication):
    artifacts = ["org.apache.helix:helix-core:2.0.1"]

    def start(self) -> None:
        self.start_client()
        until("the cluster exists", lambda: self.read() == set())
        self.nodes = {name: Process(name, *self.java(self.client_class, name)) for name in ("node_1", "node_2", "node_3")}

    def fail_over(self) -> None:
        old, items = self.call("controller"), self.read()
        self.nodes[old].kill()
        until("another node is the controller", lambda: self.call("controller") != old)
        until("the participant has expired", lambda: old not in self.call("participants"))
        until("its partitions have moved", lambda: self.read() >= items)
        self.nodes[old].start()
        until("the node is back", lambda: old in self.call("participants"))
