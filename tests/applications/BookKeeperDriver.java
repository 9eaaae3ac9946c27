// The client of bookkeeper.py.

import java.util.Set;
import java.util.function.Consumer;
import org.apache.bookkeeper.client.*;
import org.apache.bookkeeper.conf.*;
import org.apache.bookkeeper.net.BookieId;

final class BookKeeperDriver extends Driver {
    static final byte[] PASSWORD = {};
    final BookKeeper client;
    final BookKeeperAdmin admin;

    BookKeeperDriver() throws Exception {
        String uri = "zk+hierarchical://" + HOSTS.replace(',', ';') + "/ledgers";
        BookKeeperAdmin.initNewCluster(new ServerConfiguration().setMetadataServiceUri(uri));
        var config = new ClientConfiguration().setMetadataServiceUri(uri).setZkTimeout(30_000);
        client = new BookKeeper(config);
        admin = new BookKeeperAdmin(config);
    }

    void write(String item) throws Exception {
        client.createLedger(2, 2, BookKeeper.DigestType.CRC32, PASSWORD).addEntry(item.getBytes());
    }

    void read(Consumer<String> intact) throws Exception {
        for (long id : admin.listLedgers()) {
            try (LedgerHandle ledger = client.openLedger(id, BookKeeper.DigestType.CRC32, PASSWORD)) {
                if (ledger.getLastAddConfirmed() == 0) {
                    intact.accept(new String(ledger.readLastEntry().getEntry()));
                }
            }
        }
    }

    Object command(String name) throws Exception {
        if (name.equals("recover")) {
            admin.recoverBookieData(Set.of(BookieId.parse("127.0.0.1:3181")));
        }
        return admin.getAvailableBookies().size();
    }
}
