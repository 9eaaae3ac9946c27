import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderLatchListener;
import org.apache.curator.retry.RetryOneTime;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooKeeper;

/** Holds a LeaderLatch, writes versions of a znode with the plain client, and reports what it has noticed: see mod.rs. */
public class LatchHolder {
    private static final int TIMEOUT_MS = 8000;
    private static final long DEADLINE_S = 30;
    private static final int WRITES_PER_REPORT = 20;

    private static final AtomicInteger troubles = new AtomicInteger();
    private static final AtomicLong longestNs = new AtomicLong();
    private static final Semaphore writes = new Semaphore(0);

    public static void main(String[] words) throws Exception {
        CuratorFramework curator = CuratorFrameworkFactory.newClient(words[0], TIMEOUT_MS, TIMEOUT_MS, new RetryOneTime(100));
        curator.start();
        LeaderLatch latch = new LeaderLatch(curator, "/latch");
        latch.addListener(new LeaderLatchListener() {
            public void isLeader() {}

            public void notLeader() {
                note("the latch is lost");
            }
        });
        latch.start();
        require(latch.await(DEADLINE_S, TimeUnit.SECONDS), "no leadership");
        curator.create().forPath("/java");
        ZooKeeper client = new ZooKeeper(words[0], TIMEOUT_MS, event -> {
            if (event.getState() != KeeperState.SyncConnected) {
                note(event);
            }
        });
        new Thread(() -> write(client)).start();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        while (input.readLine() != null) {
            writes.drainPermits();
            require(writes.tryAcquire(WRITES_PER_REPORT, DEADLINE_S, TimeUnit.SECONDS), "no write succeeds");
            System.out.println(troubles.get() + " " + TimeUnit.NANOSECONDS.toMillis(longestNs.getAndSet(0)));
        }
        System.exit(0);
    }

    private static void write(ZooKeeper client) {
        int version = 0;
        long lastNs = System.nanoTime();
        while (true) {
            try {
                Thread.sleep(2);
                version = client.setData("/java", new byte[0], version).getVersion();
                long nowNs = System.nanoTime();
                longestNs.accumulateAndGet(nowNs - lastNs, Math::max);
                lastNs = nowNs;
                writes.release();
            } catch (KeeperException | InterruptedException error) {
                note(error);
                version = -1;
            }
        }
    }

    private static void note(Object trouble) {
        System.err.println("Java: " + trouble);
        troubles.incrementAndGet();
    }

    private static void require(boolean holds, String otherwise) {
        if (!holds) {
            System.err.println("Java: " + otherwise);
            System.exit(1);
        }
    }
}
