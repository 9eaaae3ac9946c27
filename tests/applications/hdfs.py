"""HDFS with two NameNodes, whose ZKFCs elect the active one. An item is a file."""

import shutil
from pathlib import Path

from harness.application import JavaApplication, write_site
from harness.ensemble import HOSTS
from harness.processes import Process, await_port, run, until

PACKAGE = "org.apache.hadoop.hdfs"
NAME_NODE, ZKFC = f"{PACKAGE}.server.namenode.NameNode", f"{PACKAGE}.tools.DFSZKFailoverController"


class Hdfs(JavaApplication):
    artifacts = [f"org.apache.hadoop:hadoop-{name}:3.5.0" for name in ("common", "hdfs", "hdfs-client")]
    flags = ["--add-opens=java.base/java.lang=ALL-UNNAMED"]

    def start(self) -> None:
        Path("log4j.properties").write_text("""log4j.rootLogger=INFO,out
            log4j.appender.out=org.apache.log4j.ConsoleAppender
            log4j.appender.out.layout=org.apache.log4j.TTCCLayout""")
        # The servers need the directories of their web pages, which Maven's jars lack.
        for name in ("hdfs", "datanode", "static"):
            Path("webapps", name).mkdir(parents=True)
        here = Path.cwd().as_uri()
        write_site("core-site.xml", {
            "fs.defaultFS": "hdfs://test", "ha.zookeeper.quorum": HOSTS, "hadoop.tmp.dir": Path.cwd(),
            "ha.zookeeper.auth": "digest:hdfs:secret", "ha.zookeeper.acl": "auth::rwcda",
        })
        write_site("hdfs-site.xml", {
            "dfs.nameservices": "test", "dfs.nameservice.id": "test", "dfs.ha.namenodes.test": "1,2", "dfs.ha.namenode.id": "${id}",
            **{f"dfs.namenode.rpc-address.test.{id}": f"127.0.0.1:802{id}" for id in "12"},
            **{f"dfs.namenode.http-address.test.{id}": f"127.0.0.1:987{id}" for id in "12"},
            **{f"dfs.ha.zkfc.port.test.{id}": f"801{id}" for id in "12"},
            "dfs.namenode.name.dir": here + "/name${id}", "dfs.namenode.shared.edits.dir": f"{here}/edits",
            "dfs.ha.automatic-failover.enabled": "true", "dfs.ha.fencing.methods": "shell(true)",
            "dfs.client.failover.proxy.provider.test": f"{PACKAGE}.server.namenode.ha.ConfiguredFailoverProxyProvider",
            "dfs.replication": 1, "dfs.namenode.safemode.extension": 0,
        })
        run(*self.java("-Did=1", NAME_NODE, "-format", "-force"))
        run(*self.java("-Did=1", ZKFC, "-formatZK", "-force"))
        shutil.copytree("name1", "name2")
        self.name_nodes = {id: Process(f"namenode{id}", *self.java(f"-Did={id}", NAME_NODE)) for id in "12"}
        for id in "12":
            await_port(8020 + int(id))
            Process(f"zkfc{id}", *self.java(f"-Did={id}", ZKFC))
        Process("datanode", *self.java(f"{PACKAGE}.server.datanode.DataNode"))
        self.start_client()

    def fail_over(self) -> None:
        old = self.call("active")
        self.name_nodes[old].kill()
        until("the other NameNode is active", lambda: self.call("active") != old)
        self.name_nodes[old].start()
        await_port(8020 + int(old))
