// The client of solr.py, and its nodes: java SolrDriver PORT

import java.net.URI;
import java.nio.file.Path;
import java.util.*;
import java.util.function.Consumer;
import org.apache.solr.client.solrj.SolrQuery;
import org.apache.solr.client.solrj.impl.CloudSolrClient;
import org.apache.solr.client.solrj.request.CollectionAdminRequest;
import org.apache.solr.common.SolrInputDocument;
import org.apache.solr.common.cloud.*;
import org.apache.solr.embedded.*;

final class SolrDriver extends Driver {
    static final String ITEMS = "items";
    final CloudSolrClient client = new CloudSolrClient.Builder(List.of(HOSTS.split(",")), Optional.empty()).build();

    public static void main(String[] arguments) throws Exception {
        String home = Path.of("solr" + arguments[0]).toAbsolutePath().toString();
        new JettySolrRunner(home, JettyConfig.builder().setPort(Integer.parseInt(arguments[0])).build()).start();
        Thread.currentThread().join();
    }

    void write(String item) throws Exception {
        CollectionAdminRequest.createAlias("alias" + item, ITEMS).process(client);
        client.add(ITEMS, new SolrInputDocument("id", item));
    }

    void read(Consumer<String> intact) throws Exception {
        client.commit(ITEMS);
        var aliases = new CollectionAdminRequest.ListAliases().process(client).getAliases();
        client.query(ITEMS, new SolrQuery("*:*").setRows(100_000)).getResults().stream()
            .map(document -> (String) document.get("id")).filter(item -> aliases.containsKey("alias" + item)).forEach(intact);
    }

    Object command(String name) throws Exception {
        ClusterState state = client.getClusterState();
        return switch (name) {
            case "nodes" -> state.getLiveNodes().size();
            case "leader" -> URI.create(state.getCollection(ITEMS).getLeader("shard1").getBaseUrl()).getPort();
            case "replicas" -> state.getCollection(ITEMS).getReplicas().stream().filter(one -> one.isActive(state.getLiveNodes())).count();
            default -> {
                ZkStateReader.from(client).getZkClient().upConfig(Path.of("config"), ITEMS);
                yield CollectionAdminRequest.createCollection(ITEMS, ITEMS, 2, 2).process(client).getStatus();
            }
        };
    }
}
