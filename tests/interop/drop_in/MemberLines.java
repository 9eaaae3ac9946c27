import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.StringReader;
import java.util.Properties;
import org.apache.zookeeper.server.quorum.QuorumPeerConfig;
import org.apache.zookeeper.server.quorum.flexible.QuorumVerifier;

/**
 * Gives member lines to Apache's parser. Each line of the input is one configuration, with commas between its lines. Each line of the
 * output is "+" and the configuration as Apache writes it, or "-" and the exception.
 */
public final class MemberLines {
    public static void main(String[] arguments) throws Exception {
        System.setProperty("org.slf4j.simpleLogger.defaultLogLevel", "off");
        System.setProperty("zookeeper.multiAddress.enabled", "true");
        QuorumPeerConfig.setStandaloneEnabled(false);
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            try {
                Properties lines = new Properties();
                lines.load(new StringReader(line.replace(',', '\n')));
                QuorumVerifier members = QuorumPeerConfig.parseDynamicConfig(lines, 3, false, false, null);
                System.out.println("+" + members.toString().replace('\n', ','));
            } catch (Exception error) {
                System.out.println("-" + error);
            }
        }
    }
}
