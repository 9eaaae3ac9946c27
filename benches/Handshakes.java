// The client of the job `handshake` in benches/jobs: full TLS handshakes with Java's default offer.
// Its argument is a port on loopback. For each number of seconds on standard input, it connects for that
// long, and prints the number of handshakes and the number of ClientHellos.

import java.io.FilterOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.net.Socket;
import java.util.Scanner;
import javax.net.ssl.SSLSocketFactory;

public class Handshakes {
    static final int HANDSHAKE_RECORD = 22, RECORD_HEADER_BYTES = 5, CLIENT_HELLO = 1;
    static int hellos, peers;

    /** Counts the ClientHellos that pass. Java writes each record with a call of its own. */
    static class CountingSocket extends Socket {
        CountingSocket(int port) throws IOException {
            super("127.0.0.1", port);
            setTcpNoDelay(true);
            setSoTimeout(60_000);
        }

        @Override
        public OutputStream getOutputStream() throws IOException {
            return new FilterOutputStream(super.getOutputStream()) {
                @Override
                public void write(byte[] bytes, int offset, int length) throws IOException {
                    boolean isHandshake = bytes[offset] == HANDSHAKE_RECORD;
                    if (isHandshake && bytes[offset + RECORD_HEADER_BYTES] == CLIENT_HELLO) {
                        hellos++;
                    }
                    out.write(bytes, offset, length);
                }
            };
        }
    }

    static void shakeHands(int port) throws IOException {
        var factory = (SSLSocketFactory) SSLSocketFactory.getDefault();
        // Java resumes sessions by the peer's name, so each connection has a new one.
        try (Socket socket = factory.createSocket(new CountingSocket(port), "peer" + peers++, port, true)) {
            // Only a reply shows that the server has accepted the client's certificate.
            socket.getOutputStream().write("ruok".getBytes());
            if (!new String(socket.getInputStream().readNBytes(4)).equals("imok")) {
                throw new IOException("no reply to ruok");
            }
        }
    }

    public static void main(String[] arguments) throws IOException {
        for (Scanner input = new Scanner(System.in); input.hasNext(); hellos = 0) {
            long nanos = (long) (Double.parseDouble(input.next()) * 1e9);
            int handshakes = 0;
            for (long began = System.nanoTime(); System.nanoTime() - began < nanos; handshakes++) {
                shakeHands(Integer.parseInt(arguments[0]));
            }
            System.out.println(handshakes + " " + hellos);
        }
    }
}
