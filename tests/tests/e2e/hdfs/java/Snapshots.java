import java.io.IOException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.Callable;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.hdfs.DistributedFileSystem;

/** Makes the same snapshot calls on two file systems, and compares the results. Usage: Snapshots HDFS CAIRN */
final class Snapshots {
  private static final Path TOP = new Path("/snapshots/top");

  private final DistributedFileSystem fs;
  private final List<String> results = new ArrayList<>();

  private Snapshots(String url) throws Exception {
    fs = Checks.connect(url);
    takeAndCompare();
    refusals();
    renameAndDelete();
  }

  public static void main(String[] arguments) {
    Checks.exitAfter(() -> {
      List<String> expected = new Snapshots(arguments[0]).results;
      List<String> found = new Snapshots(arguments[1]).results;
      List<String> common = new ArrayList<>(expected);
      expected.removeAll(found);
      found.removeAll(common);
      Checks.checkEqual(expected, found, "results that differ");
    });
  }

  private static Path at(String relative) {
    return new Path(TOP, relative);
  }

  private void ask(String what, Callable<Object> call) throws Exception {
    try {
      results.add(what + ": " + call.call());
    } catch (IOException error) {
      results.add(what + ": " + Checks.className(error));
    }
  }

  private void attempt(String what, Checks.Action action) throws Exception {
    ask(what, () -> {
      action.run();
      return "done";
    });
  }

  private List<String> names(String relative) throws IOException {
    return Arrays.stream(fs.listStatus(at(relative))).map(FileStatus::getPath).map(Path::getName).toList();
  }

  private List<String> differences(String from, String to) throws IOException {
    return fs.getSnapshotDiffReport(TOP, from, to).getDiffList().stream().map(Object::toString).sorted().toList();
  }

  private void takeAndCompare() throws Exception {
    byte[] content = Checks.content(1, Checks.BLOCK + 1000);
    for (String file : List.of("appended", "moved", "same/file", "deleted/file")) {
      Checks.write(fs, at(file), content);
    }
    // The HDFS under test has one DataNode, and an append would look for two more.
    fs.setReplication(at("appended"), (short) 1);
    ask("create before allow", () -> fs.createSnapshot(TOP, "one"));
    fs.allowSnapshot(TOP);
    ask("create", () -> fs.createSnapshot(TOP, "one").toUri().getPath());
    try (var out = fs.append(at("appended"))) {
      out.write(7);
    }
    fs.delete(at("deleted"), true);
    fs.rename(at("moved"), at("here"));
    Checks.write(fs, at("created/file"), content);
    fs.createSnapshot(TOP, "two");
    Checks.checkFile(fs, at(".snapshot/one/appended"), content);
    Checks.checkFile(fs, at(".snapshot/one/deleted/file"), content);
    ask("list snapshots", () -> names(".snapshot"));
    ask("list a snapshot", () -> names(".snapshot/one"));
    ask("diff", () -> differences("one", "two"));
    ask("diff backwards", () -> differences("two", "one"));
    ask("diff with the present", () -> differences("one", ""));
    ask("directories", () -> Arrays.stream(fs.getSnapshottableDirListing())
        .map(it -> it.getFullPath() + " " + it.getSnapshotNumber()).toList());
  }

  private void refusals() throws Exception {
    ask("create twice", () -> fs.createSnapshot(TOP, "one"));
    attempt("allow on a file", () -> fs.allowSnapshot(at("here")));
    attempt("allow on nothing", () -> fs.allowSnapshot(at("none")));
    attempt("allow below", () -> fs.allowSnapshot(at("same")));
    attempt("disallow in use", () -> fs.disallowSnapshot(TOP));
    attempt("delete an unknown snapshot", () -> fs.deleteSnapshot(TOP, "none"));
    attempt("rename an unknown snapshot", () -> fs.renameSnapshot(TOP, "none", "three"));
    attempt("rename to a taken name", () -> fs.renameSnapshot(TOP, "one", "two"));
    ask("diff with an unknown snapshot", () -> differences("one", "none"));
    ask("delete in a snapshot", () -> fs.delete(at(".snapshot/one/moved"), false));
    ask("mkdirs in a snapshot", () -> fs.mkdirs(at(".snapshot/one/new")));
    attempt("create in a snapshot", () -> fs.create(at(".snapshot/one/new")).close());
    attempt("append in a snapshot", () -> fs.append(at(".snapshot/one/moved")).close());
    attempt("chmod in a snapshot", () -> fs.setPermission(at(".snapshot/one/moved"), new FsPermission("600")));
    // The exception's class differs between versions of HDFS.
    Checks.checkFails("delete a tree with snapshots", () -> fs.delete(TOP.getParent(), true));
  }

  private void renameAndDelete() throws Exception {
    fs.renameSnapshot(TOP, "one", "three");
    fs.deleteSnapshot(TOP, "two");
    ask("list after rename", () -> names(".snapshot"));
    fs.deleteSnapshot(TOP, "three");
    fs.disallowSnapshot(TOP);
    ask("no directories", () -> Arrays.toString(fs.getSnapshottableDirListing()));
    ask("delete", () -> fs.delete(TOP, true));
  }
}
