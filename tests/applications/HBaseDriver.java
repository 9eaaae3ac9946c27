// The client of hbase.py.

import java.util.function.Consumer;
import org.apache.hadoop.hbase.*;
import org.apache.hadoop.hbase.client.*;

final class HBaseDriver extends Driver {
    static final TableName ITEMS = TableName.valueOf("items");
    static final byte[] COLUMN = {'c'};
    final Connection connection;

    HBaseDriver() throws Exception {
        connection = ConnectionFactory.createConnection();
        if (!connection.getAdmin().tableExists(ITEMS)) {
            var table = TableDescriptorBuilder.newBuilder(ITEMS).setColumnFamily(ColumnFamilyDescriptorBuilder.of(COLUMN));
            connection.getAdmin().createTable(table.build());
        }
    }

    void write(String item) throws Exception {
        connection.getTable(ITEMS).put(new Put(item.getBytes()).addColumn(COLUMN, COLUMN, item.getBytes()));
    }

    void read(Consumer<String> intact) throws Exception {
        // A new connection finds the servers through ZooKeeper.
        try (Connection fresh = ConnectionFactory.createConnection()) {
            fresh.getTable(ITEMS).getScanner(COLUMN).forEach(row -> intact.accept(new String(row.value())));
        }
    }

    Object command(String role) throws Exception {
        return role.equals("master")
            ? connection.getAdmin().getMaster().getPort()
            : connection.getRegionLocator(ITEMS).getRegionLocation(COLUMN, true).getPort();
    }
}
