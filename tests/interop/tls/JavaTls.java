// Apache's client over TLS: java JavaTls HOST:PORT VERSION, beside client.store and servers.trust

import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.client.ZKClientConfig;
import org.apache.zookeeper.data.Id;
import org.apache.zookeeper.data.Stat;

public final class JavaTls {
    private JavaTls() {
    }

    public static void main(String[] arguments) throws Exception {
        ZKClientConfig config = new ZKClientConfig();
        config.setProperty("zookeeper.client.secure", "true");
        config.setProperty("zookeeper.clientCnxnSocket", "org.apache.zookeeper.ClientCnxnSocketNetty");
        config.setProperty("zookeeper.ssl.enabledProtocols", arguments[1]);
        config.setProperty("zookeeper.ssl.protocol", arguments[1]);
        config.setProperty("zookeeper.ssl.keyStore.location", "client.store");
        config.setProperty("zookeeper.ssl.keyStore.type", "PKCS12");
        config.setProperty("zookeeper.ssl.keyStore.password", "secret1");
        config.setProperty("zookeeper.ssl.trustStore.location", "servers.trust");
        config.setProperty("zookeeper.ssl.trustStore.type", "JKS");
        config.setProperty("zookeeper.ssl.trustStore.password", "secret1");
        CountDownLatch connected = new CountDownLatch(1);
        ZooKeeper zk = new ZooKeeper(arguments[0], 30000, event -> {
            if (event.getState() == KeeperState.SyncConnected) {
                connected.countDown();
            }
        }, config);
        if (!connected.await(30, TimeUnit.SECONDS)) {
            throw new IllegalStateException("not connected");
        }
        zk.create("/own", new byte[100000], ZooDefs.Ids.CREATOR_ALL_ACL, CreateMode.PERSISTENT);
        Id id = zk.getACL("/own", new Stat()).get(0).getId();
        if (zk.getData("/own", false, null).length != 100000) {
            throw new IllegalStateException("other data");
        }
        System.out.println(id.getScheme() + " " + id.getId());
        zk.delete("/own", -1);
        zk.close();
    }
}
