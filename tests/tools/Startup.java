// Starts Apache's server on loopback and uses it once. tests/tools/install archives the classes that this loads, which makes
// every JVM of the tests start faster.
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.zookeeper.ZooKeeperMain;
import org.apache.zookeeper.server.quorum.QuorumPeerMain;

public class Startup {
    private static int freePort() throws Exception {
        try (ServerSocket socket = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
            return socket.getLocalPort();
        }
    }

    public static void main(String[] arguments) throws Exception {
        Path directory = Path.of(arguments[0]);
        String address = "127.0.0.1:" + freePort();
        Files.writeString(directory.resolve("myid"), "1");
        Path config = Files.writeString(directory.resolve("zoo.cfg"), String.join("\n",
            "dataDir=" + directory, "initLimit=10", "syncLimit=10", "standaloneEnabled=false", "admin.enableServer=false",
            "server.1=127.0.0.1:" + freePort() + ":" + freePort() + ";" + address));
        new Thread(() -> QuorumPeerMain.main(new String[] {config.toString()})).start();
        // The shell ends the process.
        ZooKeeperMain.main(new String[] {"-server", address, "-waitforconnection", "create", "/znode"});
    }
}
