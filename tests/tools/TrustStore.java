// Writes the certificates on stdin to stdout as a Java trust store. An unpacked JDK has none, and Maven needs one.
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;

public class TrustStore {
    public static void main(String[] arguments) throws Exception {
        KeyStore store = KeyStore.getInstance("JKS");
        store.load(null, null);
        for (Certificate certificate : CertificateFactory.getInstance("X.509").generateCertificates(System.in)) {
            store.setCertificateEntry("authority" + store.size(), certificate);
        }
        store.store(System.out, "changeit".toCharArray());
    }
}
