// Fills a queue, and drains it with an asynchronous get and then a delete for each item. The exit code is 0
// if every get returned its item and every delete succeeded. The queue is a new znode, which is removed.
//
//     java -cp 'target/tools/apache/lib/*' tests/interop/order/JavaDrain.java HOST:PORT [ITEMS [BYTES]]

import java.util.Arrays;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException.Code;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;

public final class JavaDrain {
    private static final int SESSION_MS = 30000;
    private static final int CREATES_IN_FLIGHT = 50;

    /** How often each operation had each result, such as "get NONODE". */
    private static final Map<String, Integer> RESULTS = new ConcurrentHashMap<>();

    private JavaDrain() {
    }

    public static void main(String[] arguments) throws Exception {
        System.getProperties().putIfAbsent("org.slf4j.simpleLogger.defaultLogLevel", "warn");
        int items = arguments.length > 1 ? Integer.parseInt(arguments[1]) : 1000;
        int bytes = arguments.length > 2 ? Integer.parseInt(arguments[2]) : 100000;
        CountDownLatch connected = new CountDownLatch(1);
        ZooKeeper zk = new ZooKeeper(arguments[0], SESSION_MS, event -> {
            if (event.getState() == KeeperState.SyncConnected) {
                connected.countDown();
            }
        });
        if (!connected.await(SESSION_MS, TimeUnit.MILLISECONDS)) {
            throw new IllegalStateException("no connection to " + arguments[0]);
        }
        String queue = zk.create("/drain-", null, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT_SEQUENTIAL);
        fill(zk, queue, items, bytes);
        drain(zk, queue, items, bytes);
        int received = RESULTS.getOrDefault("get OK", 0);
        int deleted = RESULTS.getOrDefault("delete OK", 0);
        System.out.printf(
            "%d items of %d bytes: %d received, %d deleted %s%n", items, bytes, received, deleted, RESULTS);
        if (deleted == items) {
            zk.delete(queue, -1);
        }
        zk.close();
        System.exit(received == items && deleted == items ? 0 : 1);
    }

    private static void fill(ZooKeeper zk, String queue, int items, int bytes) throws InterruptedException {
        Semaphore room = new Semaphore(CREATES_IN_FLIGHT);
        for (int item = 0; item < items; item++) {
            room.acquire();
            zk.create(queue + "/" + item, value(item, bytes), Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT,
                (code, path, context, name) -> {
                    count("create " + Code.get(code));
                    room.release();
                }, null);
        }
        room.acquire(CREATES_IN_FLIGHT);
    }

    private static void drain(ZooKeeper zk, String queue, int items, int bytes) throws InterruptedException {
        CountDownLatch unanswered = new CountDownLatch(items);
        for (int item = 0; item < items; item++) {
            int number = item;
            zk.getData(queue + "/" + item, false, (code, path, context, data, stat) -> {
                boolean isWrong = code == Code.OK.intValue() && !Arrays.equals(data, value(number, bytes));
                count(isWrong ? "get with wrong data" : "get " + Code.get(code));
            }, null);
            zk.delete(queue + "/" + item, -1, (code, path, context) -> {
                count("delete " + Code.get(code));
                unanswered.countDown();
            }, null);
        }
        // The library calls each callback, in order, also if the connection is lost.
        unanswered.await();
    }

    private static byte[] value(int item, int bytes) {
        byte[] value = new byte[bytes];
        Arrays.fill(value, (byte) item);
        return value;
    }

    private static void count(String result) {
        RESULTS.merge(result, 1, Integer::sum);
    }
}
