import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.regex.Pattern;
import org.rocksdb.*;

/** The workload `set` on RocksDB, after a column family was dropped: Engine DATA. */
public class Engine {
    static String field(String line, String name) {
        var matcher = Pattern.compile("\"" + name + "\":(\"?\\w+\"?)").matcher(line);
        return matcher.find() ? matcher.group(1) : "";
    }

    public static void main(String[] arguments) throws Exception {
        var options = new Options().setCreateIfMissing(true).setWriteBufferSize(1 << 16);
        var families = new ArrayList<ColumnFamilyDescriptor>();
        families.add(new ColumnFamilyDescriptor(RocksDB.DEFAULT_COLUMN_FAMILY, new ColumnFamilyOptions(options)));
        var scratch = new ColumnFamilyDescriptor("scratch".getBytes());
        if (RocksDB.listColumnFamilies(options, arguments[0]).size() > 1) {
            families.add(scratch);
        }
        var handles = new ArrayList<ColumnFamilyHandle>();
        var db = RocksDB.open(new DBOptions(options), arguments[0], families, handles);
        try (var dropped = handles.size() > 1 ? handles.get(1) : db.createColumnFamily(scratch)) {
            db.dropColumnFamily(dropped);
        }
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            var type = field(line, "type").replace("\"", "");
            var elements = new ArrayList<Long>();
            if (type.equals("add")) {
                var key = ByteBuffer.allocate(8).putLong(Long.parseLong(field(line, "element"))).array();
                db.put(new WriteOptions().setSync(true), key, new byte[3000]);
            } else if (type.equals("read")) {
                try (var entries = db.newIterator()) {
                    for (entries.seekToFirst(); entries.isValid(); entries.next()) {
                        elements.add(ByteBuffer.wrap(entries.key()).getLong());
                    }
                    entries.status();
                }
            }
            System.out.printf(
                "{\"src\":%s,\"dest\":%s,\"body\":{\"type\":\"%s_ok\",\"in_reply_to\":%s,\"value\":%s}}%n",
                field(line, "dest"), field(line, "src"), type, field(line, "msg_id"), elements);
        }
    }
}
