// The tour of mod.rs with Apache's Java client, in the API of 3.4. Prints the client's version.

import java.io.File;
import java.util.Arrays;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.Version;
import org.apache.zookeeper.Watcher.Event.EventType;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;

public final class Tour {
    private static final BlockingQueue<Object> RESULTS = new LinkedBlockingQueue<>();

    private Tour() {
    }

    private static void expect(Object expected) throws InterruptedException {
        Object result = RESULTS.poll(25, TimeUnit.SECONDS);
        if (!expected.equals(result)) {
            System.err.println("expected " + expected + ", got " + result);
            System.exit(1);
        }
    }

    public static void main(String[] arguments) throws Exception {
        if (arguments[1].equals("tls")) {
            System.setProperty("zookeeper.client.secure", "true");
            System.setProperty("zookeeper.clientCnxnSocket", "org.apache.zookeeper.ClientCnxnSocketNetty");
            System.setProperty("zookeeper.ssl.keyStore.location", "client.pem");
            System.setProperty("zookeeper.ssl.trustStore.location", "ca.pem");
        }
        ZooKeeper zk = new ZooKeeper(arguments[0], 30000, event -> {
            if (event.getType() != EventType.None) {
                RESULTS.add(event.getType());
            }
        });
        for (int version = 0; version < 20; version++) {
            zk.getData("/watched", true, null);
            zk.setData("/watched", null, version);
            expect(EventType.NodeDataChanged);
        }

        for (int version = 0; version < 200; version++) {
            zk.setData("/pipelined", null, version, (code, path, context, stat) -> RESULTS.add(code), null);
            zk.getData("/pipelined", false, (code, path, context, data, stat) -> RESULTS.add(stat.getVersion()), null);
        }
        for (int version = 1; version <= 200; version++) {
            expect(0);
            expect(version);
        }

        byte[] large = new byte[900_000];
        Arrays.fill(large, (byte) 7);
        for (int count = 0; count < 5; count++) {
            zk.getData("/large", false, (code, path, context, data, stat) -> RESULTS.add(Arrays.equals(data, large)), null);
        }
        for (int count = 0; count < 5; count++) {
            expect(true);
        }

        zk.getData("/watched", true, null);
        zk.create("/ready", null, ZooDefs.Ids.OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL);
        new File("ready").createNewFile();
        expect(EventType.NodeDataChanged);
        zk.delete("/ready", 0);
        zk.close();
        System.out.println(Version.getFullVersion());
        System.exit(0);
    }
}
