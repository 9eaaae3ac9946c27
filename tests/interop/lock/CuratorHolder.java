import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessLock;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.InterProcessReadWriteLock;
import org.apache.curator.framework.recipes.locks.InterProcessSemaphoreMutex;
import org.apache.curator.retry.RetryNTimes;

/** Obeys the lines "acquire RECIPE" and "release RECIPE" on stdin. Argument: the servers. */
public class CuratorHolder {
    public static void main(String[] arguments) throws Exception {
        try (CuratorFramework client =
                CuratorFrameworkFactory.newClient(arguments[0], new RetryNTimes(20, 200))) {
            client.start();
            Map<String, InterProcessLock> locks = new HashMap<>();
            locks.put("mutex", new InterProcessMutex(client, "/locks/job"));
            locks.put("write", new InterProcessReadWriteLock(client, "/locks/job").writeLock());
            locks.put("read", new InterProcessReadWriteLock(client, "/locks/job").readLock());
            locks.put("semaphore", new InterProcessSemaphoreMutex(client, "/locks/job"));
            BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
            for (String line = input.readLine(); line != null; line = input.readLine()) {
                String[] words = line.split(" ");
                if (words[0].equals("acquire")) {
                    System.out.println("acquired " + locks.get(words[1]).acquire(20, TimeUnit.SECONDS));
                } else {
                    locks.get(words[1]).release();
                    System.out.println("released");
                }
            }
        }
    }
}
