// Java's TLS stack with Apache's key and trust managers, and keytool, for many cases in one JVM.
// It reads one command a line, with tabs between the words, and answers "ok" or why not:
//
//   keytool ARGUMENT...
//   client|server VERSION PORT END    one end of a handshake, over a connection to that port of loopback
//   both VERSION END END              the client's end and the server's
//
// An END is four words: key store, its password, trust store, its password.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.FutureTask;
import javax.net.ssl.KeyManager;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.TrustManager;
import org.apache.zookeeper.common.X509Util;

public final class Peer {
    private static final InetAddress LOOPBACK = InetAddress.getLoopbackAddress();
    private static final Map<String, KeyManager> KEYS = new HashMap<>();
    private static final Map<String, TrustManager> TRUST = new HashMap<>();

    private Peer() {
    }

    public static void main(String[] none) throws Exception {
        PrintStream answers = System.out;
        System.setOut(System.err);
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = commands.readLine()) != null; ) {
            try {
                obey(line.split("\t", -1));
                answers.println("ok");
            } catch (Exception error) {
                answers.println(error.toString().replace('\n', ' '));
            }
        }
    }

    private static void obey(String[] words) throws Exception {
        if (words[0].equals("keytool")) {
            Class.forName("sun.security.tools.keytool.Main").getMethod("main", String[].class)
                .invoke(null, (Object) Arrays.copyOfRange(words, 1, words.length));
        } else if (words[0].equals("both")) {
            SSLContext client = context(words, 2);
            SSLContext server = context(words, 6);
            try (ServerSocket listener = new ServerSocket(0, 1, LOOPBACK)) {
                FutureTask<Void> served = new FutureTask<>(() -> shake(server, listener.accept(), false, words[1]));
                new Thread(served).start();
                shake(client, new Socket(LOOPBACK, listener.getLocalPort()), true, words[1]);
                served.get();
            }
        } else {
            try (Socket socket = new Socket(LOOPBACK, Integer.parseInt(words[2]))) {
                shake(context(words, 3), socket, words[0].equals("client"), words[1]);
            }
        }
    }

    /** A new one each time, so that no session is resumed. */
    private static SSLContext context(String[] words, int at) throws Exception {
        if (!KEYS.containsKey(words[at])) {
            KEYS.put(words[at], X509Util.createKeyManager(words[at], words[at + 1], null));
        }
        if (!TRUST.containsKey(words[at + 2])) {
            TRUST.put(words[at + 2], X509Util.createTrustManager(words[at + 2], words[at + 3], null, false, false, false, false, false, false));
        }
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(new KeyManager[] {KEYS.get(words[at])}, new TrustManager[] {TRUST.get(words[at + 2])}, null);
        return context;
    }

    /** Each end sends a byte and reads one: with TLS 1.3 only that tells a client that it was accepted. */
    private static Void shake(SSLContext context, Socket plain, boolean isClient, String version) throws Exception {
        plain.setTcpNoDelay(true);
        plain.setSoTimeout(30000);
        try (SSLSocket socket = (SSLSocket) context.getSocketFactory().createSocket(plain, null, plain.getPort(), true)) {
            socket.setUseClientMode(isClient);
            socket.setNeedClientAuth(true);
            socket.setEnabledProtocols(new String[] {version});
            socket.getOutputStream().write(1);
            if (socket.getInputStream().read() != 1) {
                throw new IllegalStateException("closed");
            }
        }
        return null;
    }
}
