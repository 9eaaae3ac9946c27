// Prints the subjects of certificates as Apache's X509AuthenticationProvider does: java Subjects.java FILE...

import java.io.FileInputStream;
import java.io.InputStream;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;

public final class Subjects {
    private Subjects() {
    }

    public static void main(String[] files) throws Exception {
        CertificateFactory factory = CertificateFactory.getInstance("X.509");
        java.io.PrintStream out = new java.io.PrintStream(System.out, true, "UTF-8");
        for (String file : files) {
            try (InputStream in = new FileInputStream(file)) {
                out.println(((X509Certificate) factory.generateCertificate(in)).getSubjectX500Principal().getName());
            }
        }
    }
}
