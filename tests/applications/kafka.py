"""Kafka in ZooKeeper mode, with TLS, SASL and ACLs on its znodes. An item is a topic with an ACL and a record."""

from harness.application import JavaApplication
from harness.ensemble import JAAS_FLAG, SECURE_HOSTS
from harness.processes import Process, await_port, until
from launcher import write_properties


class Kafka(JavaApplication):
    artifacts = ["org.apache.kafka:kafka_2.13:3.9.2", "org.slf4j:slf4j-simple:1.7.36"]
    migrates = True

    def start(self) -> None:
        self.brokers = {id: self.start_broker(id) for id in "123"}
        await_port(9091)
        self.start_client()

    def start_broker(self, id: str) -> Process:
        config = write_properties(f"broker{id}.properties", {
            "broker.id": id, "listeners": f"PLAINTEXT://127.0.0.1:909{id}", "log.dirs": f"broker{id}",
            "auto.create.topics.enable": "false", "log.cleaner.enable": "false",
            "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer", "super.users": "User:ANONYMOUS",
            "zookeeper.connect": f"{SECURE_HOSTS}/kafka", "zookeeper.set.acl": "true", "zookeeper.connection.timeout.ms": 120_000,
            "zookeeper.ssl.client.enable": "true", "zookeeper.clientCnxnSocket": "org.apache.zookeeper.ClientCnxnSocketNetty",
            "zookeeper.ssl.keystore.location": "client.pem", "zookeeper.ssl.truststore.location": "ca.pem",
        })
        return Process(f"broker{id}", *self.java(JAAS_FLAG, "kafka.Kafka", config))

    def fail_over(self) -> None:
        old = self.call("controller")
        self.brokers[old].kill()
        until("another broker is the controller", lambda: self.call("controller") in self.brokers.keys() - {old})
        self.brokers[old].start()
        await_port(9090 + int(old))
