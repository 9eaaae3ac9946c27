"""HBase with two masters and two region servers, on the local file system. An item is a row."""

from pathlib import Path

from harness.application import JavaApplication, write_site
from harness.ensemble import HOSTS
from harness.processes import Process, await_port, until

# The classes, by port.
SERVERS = {16001: "master.HMaster", 16002: "master.HMaster", 16021: "regionserver.HRegionServer", 16022: "regionserver.HRegionServer"}


class HBase(JavaApplication):
    artifacts = ["org.apache.hbase:hbase-server:2.6.4-hadoop3", "org.slf4j:slf4j-simple:1.7.36"]
    # HBase's own version of Hadoop does not run on Java 25.
    artifacts += [f"org.apache.hadoop:hadoop-{name}:3.4.3" for name in ("common", "auth")]
    flags = [f"--add-opens=java.base/{name}=ALL-UNNAMED" for name in ("java.lang", "java.nio", "sun.nio.ch", "jdk.internal.misc")]

    def start(self) -> None:
        write_site("hbase-site.xml", {
            "hbase.cluster.distributed": "true", "hbase.zookeeper.quorum": HOSTS, "zookeeper.session.timeout": 30_000,
            "hbase.rootdir": f"{Path.cwd().as_uri()}/root", "hbase.tmp.dir": f"{Path.cwd()}/tmp${{port}}",
            "hbase.master.port": "${port}", "hbase.regionserver.port": "${port}",
            "hbase.master.info.port": -1, "hbase.regionserver.info.port": -1,
            # The default local file system buffers the write-ahead log, which a killed server would lose.
            "fs.file.impl": "org.apache.hadoop.fs.RawLocalFileSystem",
            "hbase.wal.provider": "filesystem", "hbase.unsafe.stream.capability.enforce": "false",
        })
        self.servers = {
            port: Process(f"hbase{port}", *self.java(f"-Dport={port}", f"org.apache.hadoop.hbase.{name}", "start"))
            for port, name in SERVERS.items()
        }
        for port in SERVERS:
            await_port(port)
        self.start_client()

    def fail_over(self) -> None:
        for role in ("master", "region-server"):
            old = self.call(role)
            self.servers[int(old)].kill()
            until(f"another {role} has taken over", lambda: self.call(role) != old)
            self.servers[int(old)].start()
            await_port(int(old))
