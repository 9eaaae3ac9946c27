import java.io.BufferedReader;
import java.io.InputStreamReader;
import org.apache.zookeeper.server.auth.KerberosName;

/** For each line "RULES, tab, PRINCIPAL" prints the short name that Apache gives, or the principal if no rule fits. */
public class Rules {
    public static void main(String[] words) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] parts = line.split("\t");
            System.setProperty("zookeeper.security.auth_to_local", parts[0]);
            KerberosName.setConfiguration();
            try {
                System.out.println(new KerberosName(parts[1]).getShortName());
            } catch (KerberosName.NoMatchingRule none) {
                System.out.println(parts[1]);
            }
        }
    }
}
