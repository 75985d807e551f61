import java.io.IOException;
import java.net.URI;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.hdfs.DistributedFileSystem;

/**
 * Makes the same random calls on HDFS and on Cairn, and compares replies, exception classes and the trees.
 * Usage: Parity HDFS_URL CAIRN_URL FIRST_SEED SEEDS SERVED_METHOD...
 *
 * <p>Each seed has a directory of its own, and ends early if the trees differ. Each kind of difference is printed once.
 */
final class Parity {
  private static final int CALLS_PER_SEED = 80;

  /** One file system, with a client for each user. */
  private static final class Side {
    private final Map<String, DistributedFileSystem> clients = new HashMap<>();
    private final Replies replies = new Replies();

    Side(String url) throws Exception {
      Configuration configuration = Checks.configuration();
      configuration.set("fs.permissions.umask-mode", "002");
      // HDFS's NameNode learns of a finished block a moment late, and has one DataNode.
      configuration.set("dfs.client.block.write.replace-datanode-on-failure.policy", "NEVER");
      configuration.setInt("dfs.client.block.write.locateFollowingBlock.initial.delay.ms", 5);
      configuration.setInt("dfs.client.block.write.locateFollowingBlock.retries", 14);
      for (String user : Calls.USERS) {
        clients.put(user, (DistributedFileSystem) FileSystem.get(URI.create(url), configuration, user));
        replies.record(clients.get(user));
      }
    }

    DistributedFileSystem superuser() {
      return clients.get("root");
    }

    Outcome run(String user, Calls.Call call) {
      try {
        return new Outcome(String.valueOf(call.body().run(clients.get(user))), null);
      } catch (Exception error) {
        return new Outcome(Checks.className(error), String.valueOf(error.getMessage()).lines().findFirst().orElse(""));
      }
    }

    void remove(Path top) throws IOException {
      var directories = superuser().getSnapshottableDirListing();
      for (int index = 0; directories != null && index < directories.length; index++) {
        Path directory = directories[index].getFullPath();
        for (FileStatus snapshot : superuser().listStatus(new Path(directory, ".snapshot"))) {
          superuser().deleteSnapshot(directory, snapshot.getPath().getName());
        }
        superuser().disallowSnapshot(directory);
      }
      superuser().delete(top, true);
      replies.take();
    }

    /** Every path of a tree with its attributes. */
    TreeMap<String, String> tree(Path top, boolean withContent) throws IOException {
      TreeMap<String, String> tree = new TreeMap<>();
      List<FileStatus> pending = new ArrayList<>(List.of(superuser().getFileStatus(top)));
      while (!pending.isEmpty()) {
        FileStatus status = pending.remove(pending.size() - 1);
        Path path = status.getPath();
        String text = Calls.describe(status);
        if (status.hasAcl()) {
          text += " " + superuser().getAclStatus(path).getEntries();
        }
        if (withContent) {
          text += " " + Calls.describe(superuser().getXAttrs(path));
          text += status.isFile() ? " " + Arrays.hashCode(Checks.read(superuser(), path)) : "";
        }
        tree.put(path.toUri().getPath(), text);
        if (status.isDirectory()) {
          pending.addAll(List.of(superuser().listStatus(path)));
        }
      }
      return tree;
    }
  }

  /** A result, or the class of an exception with its message. Messages are not compared. */
  private record Outcome(String value, String message) {
    boolean succeeded() {
      return message == null && !value.equals("false");
    }

    @Override
    public String toString() {
      return message == null ? value : value + " (" + message + ")";
    }
  }

  private final Side hdfs;
  private final Side cairn;
  /** The methods that replied on both sides. */
  private final Set<String> compared = new TreeSet<>();
  /** How often each kind of unexpected difference occurred. */
  private final Map<String, Integer> unexpected = new TreeMap<>();
  private int calls;
  private boolean verbose;
  /** Whether a file of this seed may have a short block before its last one on HDFS. */
  private boolean shortBlocks;
  /** Whether this seed takes snapshots. */
  private boolean snapshots;

  private Parity(String hdfsUrl, String cairnUrl) throws Exception {
    hdfs = new Side(hdfsUrl);
    cairn = new Side(cairnUrl);
  }

  public static void main(String[] arguments) {
    Checks.exitAfter(() -> {
      Parity parity = new Parity(arguments[0], arguments[1]);
      parity.verbose = arguments[3].equals("1");
      int first = Integer.parseInt(arguments[2]);
      for (int seed = first; seed < first + Integer.parseInt(arguments[3]); seed++) {
        parity.run(seed);
      }
      if (!parity.verbose) {
        parity.probe(List.of(arguments).subList(4, arguments.length));
      }
      System.out.println(parity.calls + " calls; compared the replies of " + parity.compared.size() + " methods");
      parity.unexpected.forEach((kind, count) -> System.out.printf("%6d  %s%n", count, kind));
      Checks.checkEqual(0, parity.unexpected.size(), "kinds of unexpected differences");
    });
  }

  private void run(int seed) throws IOException {
    Path top = new Path("/seed-" + seed);
    snapshots = seed % 2 == 1;
    for (Side side : List.of(hdfs, cairn)) {
      side.superuser().mkdirs(top);
      side.superuser().setPermission(top, new FsPermission((short) 0777));
      side.superuser().setOwner(top, "root", "analysts");
      if (snapshots) {
        side.superuser().allowSnapshot(top);
      }
    }
    shortBlocks = false;
    makeCalls(seed, top);
    hdfs.remove(top);
    cairn.remove(top);
  }

  private void makeCalls(int seed, Path top) throws IOException {
    Random random = new Random(seed);
    TreeMap<String, String> tree = hdfs.tree(top, false);
    compareReplies("seed " + seed + ", at the start");
    boolean hasRemovedXAttr = false;
    for (int step = 0; step < CALLS_PER_SEED; step++) {
      String user = random.nextBoolean() || Calls.SNAPSHOT_STEPS.contains(step)
          ? "root" : Calls.USERS.get(1 + random.nextInt(Calls.USERS.size() - 1));
      Calls.Call call = new Calls(random, tree, snapshots).next(step);
      if (hasRemovedXAttr && call.name().matches(Differences.DIFFS)) {
        continue;
      }
      String where = "seed %d, step %d: %s: %s%n%s".formatted(seed, step, user, call, context(call, tree)).strip();
      Outcome expected = hdfs.run(user, call);
      Outcome actual = cairn.run(user, call);
      if (verbose) {
        System.out.println(step + " " + user + ": " + call + " = " + expected.value);
      }
      hasRemovedXAttr |= call.name().equals("removeXAttr") && expected.succeeded();
      shortBlocks |= call.canLeaveShortBlock() && expected.succeeded();
      compare(where, call, expected, actual);
      if (!call.mutates()) {
        continue;
      }
      if (expected.succeeded() != actual.succeeded() && !call.name().matches("setOwner|rename")) {
        return;
      }
      tree = hdfs.tree(top, false);
      String difference = difference(tree, cairn.tree(top, false));
      if (!difference.isEmpty()) {
        if (!call.toString().matches(Differences.OTHER_EFFECT)) {
          report("the tree after " + call.name() + " = " + expected.value, where, difference);
        }
        return;
      }
      compareReplies("after " + where);
    }
    String difference = difference(hdfs.tree(top, true), cairn.tree(top, true));
    if (!difference.isEmpty()) {
      report("contents or extended attributes", "seed " + seed + ", at the end", difference);
    }
    compareReplies("seed " + seed + ", at the end");
  }

  /** Calls the served methods that no random call reached, such as those about the cluster. */
  private void probe(List<String> served) throws IOException {
    for (String method : served) {
      if (!compared.contains(method)) {
        Path top = new Path("/" + method);
        for (Side side : List.of(hdfs, cairn)) {
          side.superuser().mkdirs(top);
          side.superuser().setOwner(top, "root", "analysts");
        }
        Calls.Call call = Calls.request(method, fs -> Replies.probe(fs, method, top.toString()), top);
        Outcome expected = hdfs.run("root", call);
        compare("the least request", call, expected, cairn.run("root", call));
        if (!expected.succeeded()) {
          System.out.println("compared only a failure of " + method + ": " + expected);
        }
      }
    }
  }

  private void compare(String where, Calls.Call call, Outcome expected, Outcome actual) {
    calls++;
    if (!expected.value.equals(actual.value) && !Differences.isKnown(call.name(), expected.toString(), actual.toString())) {
      String kind = "%s: %s on HDFS, %s on Cairn".formatted(call.name(), expected.value, actual.value);
      report(kind.replaceAll("-?\\b\\d+|\\[.*?]", "a value"), where, sides(expected, actual));
    }
    compareReplies(where);
  }

  private void compareReplies(String where) {
    var actual = cairn.replies.take();
    hdfs.replies.take().forEach((request, expected) -> {
      if (!actual.containsKey(request)) {
        return;
      }
      String method = request.split(" ")[0];
      compared.add(method);
      for (Replies.Mismatch mismatch : Replies.compare(expected, actual.get(request))) {
        String kind = mismatch.field() + " of " + method;
        boolean isExpected = shortBlocks && mismatch.field().matches(Differences.BLOCK_LAYOUT)
            || snapshots && mismatch.field().matches(Differences.USAGE);
        if (!isExpected && !Differences.isKnown(mismatch.field() + " of " + request, mismatch.hdfs(), mismatch.cairn())) {
          report(kind, request + ", " + where, sides(mismatch.hdfs(), mismatch.cairn()));
        }
      }
    });
  }

  private static String sides(Object hdfs, Object cairn) {
    return "  HDFS:  %.1000s%n  Cairn: %.1000s%n".formatted(hdfs, cairn);
  }

  private void report(String kind, String where, String details) {
    if (unexpected.merge(kind, 1, Integer::sum) == 1) {
      System.out.println("== " + kind + "\n" + where + "\n" + details);
    }
  }

  /** The paths that a call names and their ancestors, as they were before it. */
  private static String context(Calls.Call call, Map<String, String> tree) {
    StringBuilder text = new StringBuilder();
    tree.forEach((path, attributes) -> {
      if (call.toString().contains(path)) {
        text.append("    before: " + path + " " + attributes + "\n");
      }
    });
    return text.toString();
  }

  private static String difference(Map<String, String> expected, Map<String, String> actual) {
    TreeSet<String> paths = new TreeSet<>(expected.keySet());
    paths.addAll(actual.keySet());
    StringBuilder text = new StringBuilder();
    for (String path : paths) {
      if (!String.valueOf(expected.get(path)).equals(actual.get(path))) {
        text.append("  HDFS:  " + path + " " + expected.get(path) + "\n  Cairn: " + path + " " + actual.get(path) + "\n");
      }
    }
    return text.toString();
  }
}
