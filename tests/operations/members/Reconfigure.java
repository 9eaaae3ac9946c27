import java.nio.charset.StandardCharsets;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.admin.ZooKeeperAdmin;
import org.apache.zookeeper.data.Stat;

/** Adds an observer and removes it, while a client of another server watches. Arguments: two servers, USER:PASSWORD, an id, its line. */
public class Reconfigure {
    private static String text(byte[] data) {
        return new String(data, StandardCharsets.UTF_8);
    }

    private static long version(String config) {
        return Long.parseLong(config.substring(config.indexOf("version=") + "version=".length()), 16);
    }

    public static void main(String[] words) throws Exception {
        ZooKeeperAdmin admin = new ZooKeeperAdmin(words[0], 10_000, event -> { });
        ZooKeeper watcher = new ZooKeeper(words[1], 10_000, event -> { });
        admin.addAuthInfo("digest", words[2].getBytes(StandardCharsets.UTF_8));
        BlockingQueue<WatchedEvent> events = new LinkedBlockingQueue<>();
        long first = version(text(watcher.getConfig(events::add, null)));
        for (boolean joins : new boolean[] {true, false}) {
            long before = version(text(admin.getConfig(false, null)));
            Stat stat = new Stat();
            String reply = text(admin.reconfigure(joins ? words[4] : null, joins ? null : words[3], null, before, stat));
            WatchedEvent event = events.poll(30, TimeUnit.SECONDS);
            String seen = text(watcher.getConfig(events::add, null));
            System.out.println(event.getType() + " " + event.getPath() + " same=" + seen.equals(reply)
                + " member=" + seen.contains(words[4]) + " version=" + (version(seen) == stat.getMzxid()));
        }
        try {
            admin.reconfigure(words[4], null, null, first, null);
        } catch (KeeperException error) {
            System.out.println(error.code());
        }
        admin.close();
        watcher.close();
    }
}
