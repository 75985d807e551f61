import java.io.PrintStream;
import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.hbase.HBaseConfiguration;
import org.apache.hadoop.hbase.TableName;
import org.apache.hadoop.hbase.client.ColumnFamilyDescriptorBuilder;
import org.apache.hadoop.hbase.client.Connection;
import org.apache.hadoop.hbase.client.ConnectionFactory;
import org.apache.hadoop.hbase.client.Put;
import org.apache.hadoop.hbase.client.Result;
import org.apache.hadoop.hbase.client.Table;
import org.apache.hadoop.hbase.client.TableDescriptorBuilder;
import org.apache.hadoop.hbase.util.Bytes;

/**
 * Puts rows into HBase one by one until the file STOP exists, then reads them all back. Usage: Rows PROGRESS STOP
 *
 * <p>The file PROGRESS gets a line for each acknowledged row.
 */
final class Rows {
  private static final TableName NAME = TableName.valueOf("rows");
  private static final byte[] FAMILY = Bytes.toBytes("f");

  private Rows() {}

  public static void main(String[] arguments) {
    Checks.exitAfter(() -> {
      Table table = createTable();
      PrintStream progress = new PrintStream(arguments[0]);
      int written = 0;
      for (; !Files.exists(Path.of(arguments[1])); written++) {
        table.put(new Put(Bytes.toBytes(written)).addColumn(FAMILY, FAMILY, value(written)));
        progress.println(written);
      }
      int found = 0;
      for (Result row : table.getScanner(FAMILY)) {
        Checks.checkEqual(found, Bytes.toInt(row.getRow()), "the next row");
        Checks.checkBytes(value(found), row.value(), "row " + found);
        found++;
      }
      Checks.checkEqual(written, found, "rows");
    });
  }

  private static Table createTable() throws Exception {
    Configuration configuration = HBaseConfiguration.create();
    // A put must outlast the recovery on a busy machine.
    configuration.setInt("hbase.client.retries.number", 40);
    Connection connection = ConnectionFactory.createConnection(configuration);
    // With a small memstore, some rows are in store files and some only in the log when the server dies.
    connection.getAdmin().createTable(TableDescriptorBuilder.newBuilder(NAME).setMemStoreFlushSize(2 << 20)
        .setColumnFamily(ColumnFamilyDescriptorBuilder.of(FAMILY)).build());
    return connection.getTable(NAME);
  }

  /** The first rows are large enough to fill the memstore. The others, written during the faults, stay in the log. */
  private static byte[] value(int row) {
    return Checks.content(row, row < 500 ? 9000 : 200);
  }
}
