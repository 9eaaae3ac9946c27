// Apache's client, then Curator: java Logins HOSTS. Each prints who it is in the access list of a node of its own.

import java.util.List;
import java.util.stream.Collectors;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryOneTime;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.ACL;

public final class Logins {
    public static void main(String[] arguments) throws Exception {
        try (ZooKeeper zk = new ZooKeeper(arguments[0], 30000, event -> { })) {
            print(zk.getACL(zk.create("/java", null, Ids.CREATOR_ALL_ACL, CreateMode.EPHEMERAL_SEQUENTIAL), null));
        }
        try (CuratorFramework curator = CuratorFrameworkFactory.newClient(arguments[0], new RetryOneTime(1))) {
            curator.start();
            String path = curator.create().withMode(CreateMode.EPHEMERAL_SEQUENTIAL).withACL(Ids.CREATOR_ALL_ACL).forPath("/curator");
            print(curator.getACL().forPath(path));
        }
        System.exit(0);
    }

    private static void print(List<ACL> list) {
        System.out.println(list.stream().map(entry -> entry.getId().getScheme() + ":" + entry.getId().getId())
            .sorted().collect(Collectors.joining(" ")));
    }
}
