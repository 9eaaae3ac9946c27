// Curator clients with default settings that write all the time, one for each connect string. Port 2281 is used with TLS.
// For each line of input, the program checks the sessions and the acknowledged writes, and prints a line. A loss ends the program.

import java.io.File;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.Queue;
import java.util.Scanner;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Semaphore;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryUntilElapsed;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.client.ZKClientConfig;

public class PodClients extends Thread {
    static final boolean LOGS_IN = new File("client.jaas").exists();

    final CuratorFramework curator;
    final String parent;
    final String ephemeral;
    final Queue<String> acknowledged = new ConcurrentLinkedQueue<>();
    final Semaphore writes = new Semaphore(0);

    PodClients(String servers) throws Exception {
        var config = new ZKClientConfig();
        config.setProperty("zookeeper.fips-mode", "false");
        if (servers.endsWith(":2281")) {
            config.setProperty("zookeeper.client.secure", "true");
            config.setProperty("zookeeper.clientCnxnSocket", "org.apache.zookeeper.ClientCnxnSocketNetty");
            config.setProperty("zookeeper.ssl.keyStore.location", "tls/client.pem");
            config.setProperty("zookeeper.ssl.trustStore.location", "tls/ca.pem");
        }
        curator = CuratorFrameworkFactory.newClient(servers, 60_000, 15_000, new RetryUntilElapsed(40_000, 100), config);
        curator.start();
        parent = create("/client-", CreateMode.PERSISTENT_SEQUENTIAL);
        ephemeral = create("/session-", CreateMode.EPHEMERAL_SEQUENTIAL);
        start();
    }

    String create(String path, CreateMode mode) throws Exception {
        return curator.create().withMode(mode).withACL(LOGS_IN ? Ids.CREATOR_ALL_ACL : Ids.OPEN_ACL_UNSAFE).forPath(path, new byte[100]);
    }

    @Override
    public void run() {
        try {
            while (true) {
                acknowledged.add(create(parent + "/", CreateMode.PERSISTENT_SEQUENTIAL).substring(parent.length() + 1));
                writes.release();
                // Limits the rate.
                Thread.sleep(25);
            }
        } catch (Exception error) {
            throw new IllegalStateException("cannot write to " + curator.getZookeeperClient().getCurrentConnectionString(), error);
        }
    }

    int check() throws Exception {
        writes.drainPermits();
        writes.acquire(3);
        var expected = new ArrayList<>(acknowledged);
        var found = new HashSet<>(curator.getChildren().forPath(parent));
        for (String name : expected) {
            // The name of a lost write may have been assigned again, so each znode counts once.
            if (!found.remove(name)) throw new AssertionError("lost write " + name);
        }
        var stat = curator.checkExists().forPath(ephemeral);
        if (stat == null || stat.getEphemeralOwner() != curator.getZookeeperClient().getZooKeeper().getSessionId()) {
            throw new AssertionError("lost session");
        }
        return expected.size();
    }

    public static void main(String[] connectStrings) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        if (LOGS_IN) System.setProperty("java.security.auth.login.config", "client.jaas");
        var clients = new ArrayList<PodClients>();
        for (var input = new Scanner(System.in); input.hasNextLine(); input.nextLine()) {
            // The first line connects, so that the JVM can start while the servers do.
            while (clients.size() < connectStrings.length) clients.add(new PodClients(connectStrings[clients.size()]));
            int count = 0;
            for (var client : clients) count += client.check();
            System.out.println("intact after " + count + " writes");
        }
        System.exit(0);
    }
}
