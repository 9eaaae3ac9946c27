// A Java client that exceeds jute.maxbuffer, and whose server is restarted and then rebuilt: see dead_ends.rs.

import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Watcher.Event.EventType;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;

public final class JavaDeadEnds {
    private static final BlockingQueue<Object> EVENTS = new LinkedBlockingQueue<>();
    private static final int WATCHES = 100;

    public static void main(String[] arguments) throws Exception {
        ZooKeeper zk = new ZooKeeper(arguments[0], 12000,
            event -> EVENTS.add(event.getType() == EventType.None ? event.getState() : event.getPath()));
        expect(KeeperState.SyncConnected);
        for (int number = 0; number < WATCHES; number++) {
            zk.exists(path(number), true);
        }
        try {
            create(zk, "/large", 3_000_000);
        } catch (KeeperException error) {
            System.out.println(error.code() + (zk.exists("/large", false) == null ? " missing" : " created"));
        }
        expect(KeeperState.Disconnected);
        expect(KeeperState.SyncConnected);
        for (int number = 0; number < WATCHES; number++) {
            create(zk, path(number), 0);
            expect(path(number));
        }
        System.out.println("all watches fired");
        expect(KeeperState.Disconnected);
        expect(KeeperState.Expired);
        System.out.println("expired");
    }

    private static String path(int number) {
        return String.format("/%01000d", number);
    }

    private static void create(ZooKeeper zk, String path, int bytes) throws Exception {
        zk.create(path, new byte[bytes], ZooDefs.Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);
    }

    private static void expect(Object wanted) throws InterruptedException {
        Object event = EVENTS.poll(60, TimeUnit.SECONDS);
        if (!wanted.equals(event)) {
            throw new IllegalStateException(event + " instead of " + wanted);
        }
    }
}
