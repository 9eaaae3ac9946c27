"""SolrCloud with two nodes, and a collection of two replicated shards. An item is a document and an alias."""

from pathlib import Path

from harness.application import JavaApplication
from harness.processes import Process, await_port, until

FILES = {
    "config/schema.xml": """<schema name="items" version="1.6"><uniqueKey>id</uniqueKey>
        <fieldType name="string" class="solr.StrField"/><fieldType name="long" class="solr.LongPointField" docValues="true"/>
        <field name="id" type="string"/><field name="_version_" type="long"/></schema>""",
    "config/solrconfig.xml": """<config><luceneMatchVersion>LATEST</luceneMatchVersion>
        <updateHandler class="solr.DirectUpdateHandler2"><updateLog/></updateHandler>
        <requestHandler name="/select" class="solr.SearchHandler"/></config>""",
    **{
        f"solr{port}/solr.xml": f"""<solr><solrcloud><str name="zkHost">${{hosts}}</str><str name="host">127.0.0.1</str>
            <int name="hostPort">{port}</int><str name="hostContext">solr</str><int name="zkClientTimeout">30000</int>
            </solrcloud></solr>"""
        for port in (8981, 8982)
    },
}


class Solr(JavaApplication):
    # Maven has no Solr distribution. This artifact has the class that starts a node in Jetty.
    # Maven cannot resolve 10.0.0, whose POM lacks the versions of some dependencies.
    artifacts = ["org.apache.solr:solr-test-framework:9.10.1"]

    def start(self) -> None:
        for name, text in FILES.items():
            Path(name).parent.mkdir(exist_ok=True)
            Path(name).write_text(text)
        self.nodes = {port: Process(f"solr{port}", *self.java(self.client_class, port)) for port in ("8981", "8982")}
        await_port(8981)
        self.start_client()
        until("both nodes are live", lambda: self.call("nodes") == "2")
        self.call("create")

    def fail_over(self) -> None:
        old = self.call("leader")
        self.nodes[old].kill()
        until("the shard has another leader", lambda: self.call("leader") != old)
        self.nodes[old].start()
        until("all replicas have recovered", lambda: self.call("replicas") == "4")
