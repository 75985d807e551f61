import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.fs.permission.FsPermission;

/** The tree that the migration guide copies. Usage: SampleTree URL create|change|open */
final class SampleTree {
  private static final long USUAL_BLOCK = 128L << 20;

  private final FileSystem fs;

  private SampleTree(FileSystem fs) {
    this.fs = fs;
  }

  public static void main(String[] arguments) {
    Checks.exitAfter(() -> {
      SampleTree tree = new SampleTree(Checks.connect(arguments[0]));
      switch (arguments[1]) {
        case "create": tree.create(); break;
        case "change": tree.change(); break;
        default: tree.leaveOpen();
      }
    });
  }

  private void create() throws Exception {
    file("/data/logs/2026.log", 2 * Checks.BLOCK + 12_345, Checks.BLOCK, "flume", 0640);
    file("/data/table/day=a b%3A/part-0", Checks.BLOCK + 1, USUAL_BLOCK, "etl@example.org", 0444);
    file("/data/table/_SUCCESS", 0, USUAL_BLOCK, "etl@example.org", 0644);
    file("/data/private/ü [1]", 513, USUAL_BLOCK, "Dora.Lee", 0600);
    file("/data/private/locked", 1, USUAL_BLOCK, "daemon", 0);
    file("/data/tmp/script", 512, USUAL_BLOCK, "hdfs", 0755);
    attributes(new Path("/data/private"), "Dora.Lee", 0700);
    attributes(new Path("/data/tmp"), "hdfs", 01777);
    fs.mkdirs(new Path("/data/empty"));
    fs.modifyAclEntries(new Path("/data/table"), AclEntry.parseAclSpec("user:hive:rwx,default:group:bi:r-x", true));
    fs.modifyAclEntries(new Path("/data/logs/2026.log"), AclEntry.parseAclSpec("group:auditors:r--", true));
    fs.setXAttr(new Path("/data/logs/2026.log"), "user.source", "web".getBytes());
  }

  private void change() throws Exception {
    try (FSDataOutputStream out = fs.append(new Path("/data/logs/2026.log"))) {
      out.write(Checks.content(1, 1000));
    }
    attributes(new Path("/data/logs/2026.log"), "flume", 0640);
    fs.delete(new Path("/data/private/locked"), false);
    fs.delete(new Path("/data/empty"), false);
    file("/data/empty", 7, USUAL_BLOCK, "hdfs", 0644);
    fs.rename(new Path("/data/tmp/script"), new Path("/data/table/script"));
    fs.setOwner(new Path("/data/table/_SUCCESS"), "hive", null);
    fs.setXAttr(new Path("/data/table"), "trusted.format", "orc".getBytes());
  }

  /** The listed length of this file leaves out its last block. */
  private void leaveOpen() throws Exception {
    FSDataOutputStream out = fs.create(new Path("/data/logs/open.log"), false, 4096, (short) 1, Checks.BLOCK);
    out.write(Checks.content(2, 1_436_160));
    out.hflush();
  }

  private void file(String name, int length, long blockSize, String owner, int mode) throws Exception {
    Path path = new Path(name);
    try (FSDataOutputStream out = fs.create(path, false, 4096, (short) 1, blockSize)) {
      out.write(Checks.content(length, length));
    }
    attributes(path, owner, mode);
  }

  private void attributes(Path path, String owner, int mode) throws Exception {
    fs.setOwner(path, owner, "analysts");
    fs.setPermission(path, new FsPermission((short) mode));
    fs.setTimes(path, 1_500_000_000_123L, 1_600_000_000_456L);
  }
}
