// The client of hdfs.py.

import java.util.function.Consumer;
import org.apache.hadoop.fs.*;
import org.apache.hadoop.hdfs.*;

final class HdfsDriver extends Driver {
    final FileSystem files;

    HdfsDriver() throws Exception {
        files = FileSystem.get(new HdfsConfiguration());
        files.mkdirs(new Path("/items"));
    }

    void write(String item) throws Exception {
        try (var output = files.create(new Path("/" + item))) {
            output.writeUTF(item);
        }
        files.rename(new Path("/" + item), new Path("/items"));
    }

    void read(Consumer<String> intact) throws Exception {
        for (FileStatus file : files.listStatus(new Path("/items"))) {
            try (var input = files.open(file.getPath())) {
                intact.accept(input.readUTF());
            }
        }
    }

    Object command(String active) throws Exception {
        return HAUtil.getAddressOfActive(files).getPort() % 10;
    }
}
