// Curator clients with default settings. Argument: their connect string.
// For each line of input, each client writes, and waits until Curator has read the current members. The
// program then prints the clients' connect strings. A lost session ends it.

import java.util.ArrayList;
import java.util.Scanner;
import java.util.TreeSet;
import java.util.concurrent.CountDownLatch;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryUntilElapsed;
import org.apache.zookeeper.CreateMode;

public class Trackers {
    static final int CLIENTS = 6;

    record Tracker(CuratorFramework curator, String ephemeral) {
        static Tracker connect(String servers) throws Exception {
            var curator = CuratorFrameworkFactory.newClient(servers, new RetryUntilElapsed(20_000, 100));
            curator.start();
            return new Tracker(curator, curator.create().withMode(CreateMode.EPHEMERAL_SEQUENTIAL).forPath("/session-"));
        }

        String knownVersion() {
            return "version=" + Long.toHexString(curator.getCurrentConfig().getVersion());
        }

        String connectString() throws Exception {
            if (curator.setData().forPath(ephemeral).getEphemeralOwner() != curator.getZookeeperClient().getZooKeeper().getSessionId()) {
                throw new AssertionError("lost session");
            }
            var members = new String(curator.getConfig().forEnsemble());
            // Curator ignores a configuration without any client port.
            for (int attempt = 0; members.contains(";") && !members.endsWith(knownVersion()); attempt++) {
                if (attempt == 2000) throw new AssertionError("Curator has not read " + members);
                // Polled: Curator has no listener for this.
                Thread.sleep(10);
            }
            // Curator sets the connect string just after the version, in the event thread, which also runs
            // this callback.
            var done = new CountDownLatch(1);
            curator.getZookeeperClient().getZooKeeper().sync("/", (code, path, context) -> done.countDown(), null);
            done.await();
            return curator.getZookeeperClient().getCurrentConnectionString();
        }
    }

    public static void main(String[] arguments) throws Exception {
        var trackers = new ArrayList<Tracker>();
        while (trackers.size() < CLIENTS) trackers.add(Tracker.connect(arguments[0]));
        for (var input = new Scanner(System.in); input.hasNextLine(); input.nextLine()) {
            var strings = new TreeSet<String>();
            for (var tracker : trackers) strings.add(tracker.connectString());
            System.out.println("using " + String.join(" ", strings));
        }
        System.exit(0);
    }
}
