// Runs each line of standard input in Apache's zkCli, and ends its output on both streams with the command's exit code.
// One JVM thus stands for one run of zkCli.sh for each line.

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.CountDownLatch;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.ZooKeeperMain;
import org.apache.zookeeper.admin.ZooKeeperAdmin;

public class ShellDriver extends ZooKeeperMain {
    ShellDriver(ZooKeeper zk) {
        super(zk);
    }

    public static void main(String[] args) throws IOException, InterruptedException {
        System.setOut(new PrintStream(System.out, true, StandardCharsets.UTF_8));
        System.setErr(new PrintStream(System.err, true, StandardCharsets.UTF_8));
        CountDownLatch connected = new CountDownLatch(1);
        ShellDriver shell = new ShellDriver(new ZooKeeperAdmin(args[0], 30000, event -> connected.countDown()));
        connected.await();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            shell.executeLine(line);
            System.out.print("\0" + shell.exitCode + "\0");
            System.err.print("\0");
        }
        System.out.flush();
        System.err.flush();
        shell.zk.close();
    }
}
