import java.io.IOException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.TreeSet;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.hdfs.HdfsConfiguration;
import org.apache.hadoop.tools.DistCp;
import org.apache.hadoop.util.ToolRunner;

/** Copies a changing tree with DistCp, and compares contents and attributes. Usage: Copies (SOURCE TARGET)... */
final class Copies {
  private static final String PRESERVE = "-prbugpcaxt";

  private final Tree source;
  private final Tree target;

  private Copies(String source, String target) throws IOException {
    this.source = new Tree(source);
    this.target = new Tree(target);
  }

  public static void main(String[] arguments) {
    Checks.exitAfter(() -> {
      for (int index = 0; index < arguments.length; index += 2) {
        new Copies(arguments[index], arguments[index + 1]).run();
      }
    });
  }

  private void run() throws Exception {
    source.populate("updated");
    source.populate("synced");
    copy(source.describe(), PRESERVE);

    source.change("updated");
    Map<String, String> first = source.describe();
    long unchanged = target.inode("updated/unchanged");
    copy(first, PRESERVE, "-update", "-delete");
    Checks.checkEqual(unchanged, target.inode("updated/unchanged"), "the inode of a file that -update should skip");

    source.snapshot("first");
    target.snapshot("first");
    source.change("synced");
    source.snapshot("second");
    long moved = target.inode("synced/parent/kept");
    copy(source.describe(), PRESERVE, "-update", "-diff", "first", "second");
    Checks.checkEqual(moved, target.inode("synced/new-parent/kept"), "the inode of a file that -diff should move");

    target.snapshot("second");
    copy(first, PRESERVE, "-update", "-rdiff", "second", "first");

    // DistCp replaces a changed file. Here the files to restore were changed in place.
    new Copies(source.top.toString(), source.top.toString()).copy(first, PRESERVE, "-update", "-rdiff", "second", "first");
  }

  private void copy(Map<String, String> expected, String... options) throws Exception {
    List<String> arguments = new ArrayList<>(List.of(options));
    arguments.addAll(List.of("-m", "2", source.top.toString(), target.top.toString()));
    String command = "distcp " + String.join(" ", arguments);
    System.out.println(command);
    Configuration configuration = new HdfsConfiguration();
    configuration.setInt("mapreduce.client.completion.pollinterval", 100);
    int status = ToolRunner.run(new DistCp(configuration, null), arguments.toArray(String[]::new));
    Checks.checkEqual(0, status, "status of " + command);

    Map<String, String> actual = target.describe();
    TreeSet<String> paths = new TreeSet<>(expected.keySet());
    paths.addAll(actual.keySet());
    paths.removeIf(path -> String.valueOf(expected.get(path)).equals(actual.get(path)));
    for (String path : paths) {
      System.out.printf("%s%n  expected: %s%n  found:    %s%n", path, expected.get(path), actual.get(path));
    }
    Checks.check(paths.isEmpty(), "the trees differ after " + command);
  }

  private static final class Tree {
    private final DistributedFileSystem fs;
    private final Path top;
    private int writes;

    Tree(String url) throws IOException {
      fs = Checks.connect(url);
      top = new Path(url);
    }

    void populate(String directory) throws IOException {
      fs.setWorkingDirectory(new Path(top, directory));
      for (String name : List.of("renamed", "renamed-and-appended", "parent/kept", "parent/appended", "parent/deleted",
          "left", "right", "east/one", "west/two", "appended", "overwritten", "truncated", "deleted/file", "mode", "ü 1")) {
        write(name, 1000);
      }
      write("empty", 0);
      write("unchanged", 2 * Checks.BLOCK + 77);
      Path file = new Path("unchanged");
      fs.setOwner(file, "dora", "analysts");
      fs.setReplication(file, (short) 2);
      fs.modifyAclEntries(file, AclEntry.parseAclSpec("user:hive:rw-,other::---", true));
      fs.setXAttr(file, "user.origin", new byte[] {0, 1, -1});
      fs.setXAttr(file, "user.empty", new byte[0]);
      fs.setTimes(file, 1_500_000_000_123L, -1);
      Path shared = new Path("shared");
      fs.mkdirs(shared);
      fs.setPermission(shared, new FsPermission((short) 01777));
      fs.modifyAclEntries(shared, AclEntry.parseAclSpec("default:group:analysts:r-x", true));
      fs.setXAttr(shared, "trusted.label", new byte[] {7});
    }

    void change(String directory) throws Exception {
      fs.setWorkingDirectory(new Path(top, directory));
      rename("renamed", "new-name");
      rename("renamed-and-appended", "longer");
      append("longer");
      rename("parent", "new-parent");
      append("new-parent/appended");
      write("new-parent/created", 10);
      fs.delete(new Path("new-parent/deleted"), false);
      swap("left", "right");
      swap("east", "west");
      append("appended");
      // The length stays, so only the checksum shows the change.
      write("overwritten", 1000);
      fs.truncate(new Path("truncated"), 0);
      fs.delete(new Path("deleted"), true);
      write("created/below/file", Checks.BLOCK + 1);
      fs.setPermission(new Path("mode"), new FsPermission((short) 0600));
    }

    void snapshot(String name) throws IOException {
      fs.allowSnapshot(top);
      fs.createSnapshot(top, name);
    }

    long inode(String name) throws IOException {
      return fs.getClient().getFileInfo(new Path(top, name).toUri().getPath()).getFileId();
    }

    Map<String, String> describe() throws IOException {
      Map<String, String> tree = new TreeMap<>();
      describe(top, "", tree);
      return tree;
    }

    /** The times of directories are left out, because DistCp's own renames and deletions change them. */
    private void describe(Path directory, String prefix, Map<String, String> tree) throws IOException {
      for (FileStatus status : fs.listStatus(directory)) {
        Path path = status.getPath();
        Map<String, String> xattrs = new TreeMap<>();
        fs.getXAttrs(path).forEach((name, value) -> xattrs.put(name, Arrays.toString(value)));
        String text = status.getPermission() + " " + fs.getAclStatus(path) + " " + xattrs;
        if (status.isDirectory()) {
          describe(path, prefix + path.getName() + "/", tree);
        } else {
          text += " length=%d content=%x replication=%d block=%d modified=%d %s".formatted(
              status.getLen(), Arrays.hashCode(Checks.read(fs, path)), status.getReplication(), status.getBlockSize(),
              status.getModificationTime(), fs.getFileChecksum(path));
        }
        tree.put(prefix + path.getName(), text);
      }
    }

    private void write(String name, int length) throws IOException {
      Checks.write(fs, new Path(name), Checks.content(writes++, length));
    }

    private void append(String name) throws IOException {
      try (FSDataOutputStream out = fs.append(new Path(name))) {
        out.write(Checks.content(writes++, 700));
      }
    }

    private void rename(String from, String to) throws IOException {
      Checks.check(fs.rename(new Path(from), new Path(to)), "rename " + from);
    }

    private void swap(String one, String other) throws IOException {
      rename(one, "swapping");
      rename(other, one);
      rename("swapping", other);
    }
  }
}
