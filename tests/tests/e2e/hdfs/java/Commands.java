import java.io.ByteArrayOutputStream;
import java.io.PrintStream;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.zip.CRC32C;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FsShell;
import org.apache.hadoop.io.DataOutputBuffer;
import org.apache.hadoop.io.MD5Hash;
import org.apache.hadoop.util.ToolRunner;

/** Runs `hadoop fs` commands in one JVM and checks their output. Usage: Commands URL */
final class Commands {
  private static final byte[] LARGE = Checks.content(1, 2 * Checks.BLOCK + 1234);
  private static final byte[] SMALL = "one\ntwo\n".getBytes();

  private final Configuration configuration = Checks.configuration();

  private Commands(String url) {
    configuration.set("fs.defaultFS", url);
  }

  public static void main(String[] arguments) {
    Checks.exitAfter(() -> {
      Commands commands = new Commands(arguments[0]);
      commands.copy();
      commands.checksums();
      commands.changeContent();
      commands.changeAttributes();
      commands.accessControlLists();
      commands.extendedAttributes();
      commands.quotas();
      commands.remove();
    });
  }

  private void copy() throws Exception {
    Files.write(Path.of("large"), LARGE);
    Files.write(Path.of("small"), SMALL);
    run("-mkdir -p /shell/sub");
    run("-put large small /shell");
    fails("-put small /shell", "File exists");
    run("-put -f small /shell");
    run("-cp /shell/large /shell/copy");
    run("-mv /shell/copy /shell/sub/ü=%+");
    run("-touchz /shell/empty");
    run("-get /shell/sub/* back");
    Checks.checkBytes(LARGE, Files.readAllBytes(Path.of("back")), "-get");
    prints("-ls -C -R /shell", "/shell/empty /shell/large /shell/small /shell/sub /shell/sub/ü=%+");
    prints("-find /shell -name s*l", "/shell /shell/small");
    prints("-count /shell", "2 4 " + (2 * LARGE.length + SMALL.length) + " /shell");
    prints("-du -s /shell/small", "8 24 /shell/small");
    Checks.check(text("-df /").matches("Filesystem .* hdfs://\\S+ [1-9]\\d* \\d+ \\d+ \\d+%"), "-df");
    fails("-cat /shell/none", "No such file or directory");
  }

  private void checksums() throws Exception {
    DataOutputBuffer digests = new DataOutputBuffer();
    for (int block = 0; block < LARGE.length; block += Checks.BLOCK) {
      DataOutputBuffer crcs = new DataOutputBuffer();
      for (int start = block; start < Math.min(block + Checks.BLOCK, LARGE.length); start += 512) {
        crcs.write(crc(start, Math.min(512, LARGE.length - start)));
      }
      MD5Hash.digest(crcs.getData(), 0, crcs.getLength()).write(digests);
    }
    // Hadoop hashes the whole buffer, including its unused capacity.
    prints("-checksum /shell/large",
        "/shell/large MD5-of-2048MD5-of-512CRC32C 000002000000000000000800" + MD5Hash.digest(digests.getData()));
    prints("-D dfs.checksum.combine.mode=COMPOSITE_CRC -checksum /shell/large",
        "/shell/large COMPOSITE-CRC32C %08x".formatted(ByteBuffer.wrap(crc(0, LARGE.length)).getInt()));
  }

  private static byte[] crc(int start, int length) {
    CRC32C crc = new CRC32C();
    crc.update(LARGE, start, length);
    return ByteBuffer.allocate(4).putInt((int) crc.getValue()).array();
  }

  private void changeContent() throws Exception {
    run("-appendToFile small small /shell/large");
    byte[] all = Checks.join(LARGE, Checks.join(SMALL, SMALL));
    Checks.checkBytes(all, run("-cat /shell/large"), "-appendToFile");
    Checks.checkBytes(Arrays.copyOfRange(all, all.length - 1024, all.length), run("-tail /shell/large"), "-tail");
    Checks.checkBytes(Arrays.copyOf(all, 1024), run("-head /shell/large"), "-head");
    run("-truncate -w " + (Checks.BLOCK + 5) + " /shell/large");
    Checks.checkBytes(Arrays.copyOf(all, Checks.BLOCK + 5), run("-cat /shell/large"), "-truncate");
  }

  private void changeAttributes() throws Exception {
    run("-chown dora:analysts /shell/large");
    run("-chmod 640 /shell/large");
    run("-touch -m -t 20200102:030405 /shell/large");
    // -w returns when the blocks have that many locations.
    run("-setrep -w 2 /shell/large /shell/small");
    prints("-stat %u,%g,%a,%r,%o,%F /shell/large", "dora,analysts,640,2,1048576,regular file");
    Checks.check(text("-stat %y /shell/large").startsWith("2020-01-0"), "-touch");
    run("-setrep -w 3 /shell/large /shell/small");
    prints("-stat %r /shell/small", "3");
  }

  private void accessControlLists() throws Exception {
    run("-chown dora:analysts /shell/sub");
    run("-setfacl -m user:erin:rwx,default:group:auditors:r-x /shell/sub");
    String header = "# file: /shell/sub # owner: dora # group: analysts ";
    prints("-getfacl /shell/sub", header + "user::rwx user:erin:rwx group::r-x mask::rwx other::r-x "
        + "default:user::rwx default:group::r-x default:group:auditors:r-x default:mask::r-x default:other::r-x");
    Checks.check(text("-ls -d /shell/sub").startsWith("drwxrwxr-x+ "), "-ls marks an ACL");
    run("-touchz /shell/sub/child");
    Checks.check(text("-getfacl /shell/sub/child").contains("group:auditors:r-x"), "the default ACL is inherited");
    run("-setfacl -b /shell/sub");
    prints("-getfacl /shell/sub", header + "user::rwx group::r-x other::r-x");
  }

  private void extendedAttributes() throws Exception {
    run("-setfattr -n user.colour -v blue /shell/small");
    run("-setfattr -n user.shape -v 0x00ff /shell/small");
    prints("-getfattr -n user.shape -e hex /shell/small", "# file: /shell/small user.shape=0x00ff");
    run("-setfattr -x user.shape /shell/small");
    prints("-getfattr -d /shell/small", "# file: /shell/small user.colour=\"blue\"");
  }

  private void quotas() throws Exception {
    run("-mkdir -p /limited/a");
    org.apache.hadoop.fs.Path limited = new org.apache.hadoop.fs.Path("/limited");
    limited.getFileSystem(configuration).setQuota(limited, 3, 1000);
    prints("-count -q /limited", "3 1 1000 1000 2 0 0 /limited");
    fails("-put -d small /limited", "DiskSpace quota");
    fails("-mkdir -p /limited/b/c", "the name quota of /limited is 3 names");
  }

  private void remove() throws Exception {
    fails("-rmdir /shell", "Directory is not empty");
    run("-D fs.trash.interval=10 -rm /shell/small");
    prints("-cat /user/root/.Trash/Current/shell/small", "one two");
    run("-rm -r -skipTrash /shell");
    fails("-ls /shell", "No such file or directory");
  }

  private record Result(int status, byte[] out, String err) {}

  private Result execute(String command) throws Exception {
    PrintStream out = System.out;
    PrintStream err = System.err;
    ByteArrayOutputStream output = new ByteArrayOutputStream();
    ByteArrayOutputStream errors = new ByteArrayOutputStream();
    System.setOut(new PrintStream(output, true));
    System.setErr(new PrintStream(errors, true));
    try {
      Configuration own = new Configuration(configuration);
      // A cached client would keep the settings of an earlier command.
      own.setBoolean("fs.hdfs.impl.disable.cache", command.startsWith("-D"));
      int status = ToolRunner.run(own, new FsShell(), command.split(" "));
      return new Result(status, output.toByteArray(), errors.toString());
    } finally {
      System.setOut(out);
      System.setErr(err);
    }
  }

  private byte[] run(String command) throws Exception {
    Result result = execute(command);
    Checks.checkEqual(0, result.status, command + ": " + result.err);
    return result.out;
  }

  /** The output with single spaces between its words. */
  private String text(String command) throws Exception {
    return new String(run(command)).strip().replaceAll("\\s+", " ");
  }

  private void prints(String command, String expected) throws Exception {
    Checks.checkEqual(expected, text(command), command);
  }

  private void fails(String command, String message) throws Exception {
    Result result = execute(command);
    Checks.check(result.status == 1 && result.err.contains(message), command + ": " + result);
  }
}
