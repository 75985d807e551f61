import java.util.ArrayList;
import java.util.Arrays;
import java.util.EnumSet;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.TreeMap;
import java.util.function.Supplier;
import org.apache.hadoop.fs.CreateFlag;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.Options.Rename;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.XAttrSetFlag;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.hdfs.client.HdfsDataOutputStream;
import org.apache.hadoop.hdfs.protocol.ClientProtocol;
import org.apache.hadoop.hdfs.protocol.DatanodeInfo;
import org.apache.hadoop.hdfs.protocol.HdfsConstants;
import org.apache.hadoop.hdfs.protocol.LocatedBlock;

/** Draws the random calls of Parity. Most of them name paths that exist, or could be created. */
final class Calls {
  /** The superuser, a user of every Linux machine, and one that no machine knows. */
  static final List<String> USERS = List.of("root", "daemon", "dora");
  /** The superuser takes a snapshot at these steps, so that later calls have some to compare. */
  static final List<Integer> SNAPSHOT_STEPS = List.of(12, 30);

  private static final List<String> GROUPS = List.of("daemon", "analysts");
  private static final List<String> NAMES = List.of("a", "b", "c", "d");
  private static final List<String> SNAPSHOTS = List.of("s", "t");
  /** Times below this were set by a call. Later ones come from a clock and differ. */
  static final long SET_TIMES_END = 1_000_000_000_000L;

  interface Body {
    Object run(DistributedFileSystem fs) throws Exception;
  }

  interface Effect {
    void run(DistributedFileSystem fs) throws Exception;
  }

  record Call(String name, List<Object> arguments, boolean mutates, Body body) {
    boolean canLeaveShortBlock() {
      return name.equals("concat") || arguments.contains(EnumSet.of(CreateFlag.APPEND, CreateFlag.NEW_BLOCK));
    }

    @Override
    public String toString() {
      return name + arguments;
    }
  }

  private final Random random;
  private final TreeMap<String, String> tree;
  private final boolean snapshots;

  /** The tree maps each path to the text of `describe`. With `snapshots`, its top directory allows them. */
  Calls(Random random, TreeMap<String, String> tree, boolean snapshots) {
    this.random = random;
    this.tree = tree;
    this.snapshots = snapshots;
  }

  Call next(int step) {
    if (snapshots && SNAPSHOT_STEPS.contains(step)) {
      String name = SNAPSHOTS.get(SNAPSHOT_STEPS.indexOf(step));
      return effect("createSnapshot", fs -> fs.createSnapshot(new Path(tree.firstKey()), name), name);
    }
    if (tree.size() < 7 && random.nextBoolean()) {
      return random.nextInt(3) == 0 ? mkdirs() : create();
    }
    if (snapshots && step > 20 && random.nextInt(3) == 0) {
      return snapshot();
    }
    List<Supplier<Call>> kinds = List.of(
        this::mkdirs, this::create, this::append, this::rename, this::rename2, this::delete, this::setPermission,
        this::setOwner, this::setTimes, this::setReplication, this::truncate, this::concat, this::changeAcl,
        this::changeAcl, this::changeXAttr, this::changeXAttr, this::query, this::query, this::query, this::query,
        this::query, this::query, this::setQuota, this::sequence);
    return oneOf(kinds).get();
  }

  private Call mkdirs() {
    Path path = fresh();
    FsPermission mode = mode();
    return random.nextBoolean()
        ? change("mkdirs", fs -> fs.mkdirs(path, mode), path, mode)
        : change("mkdir", fs -> fs.mkdir(path, mode), path, mode);
  }

  private Call create() {
    Path path = fresh();
    FsPermission mode = mode();
    boolean parents = random.nextBoolean();
    EnumSet<CreateFlag> flags = EnumSet.of(CreateFlag.CREATE, oneOf(List.of(CreateFlag.CREATE, CreateFlag.OVERWRITE)));
    byte[] bytes = bytes();
    return effect(parents ? "create" : "createNonRecursive", fs -> {
      try (FSDataOutputStream out = parents
          ? fs.create(path, mode, flags, 4096, (short) 3, Checks.BLOCK, null)
          : fs.createNonRecursive(path, mode, flags, 4096, (short) 3, Checks.BLOCK, null)) {
        out.write(bytes);
      }
    }, path, mode, flags, bytes.length);
  }

  private Call append() {
    Path path = file();
    byte[] bytes = bytes();
    EnumSet<CreateFlag> flags = EnumSet.of(CreateFlag.APPEND, oneOf(List.of(CreateFlag.APPEND, CreateFlag.NEW_BLOCK)));
    return effect("append", fs -> {
      try (FSDataOutputStream out = fs.append(path, flags, 4096, null)) {
        out.write(bytes);
      }
    }, path, flags, bytes.length);
  }

  private Call rename() {
    Path from = existing();
    Path to = random.nextBoolean() ? fresh() : existing();
    return change("rename", fs -> fs.rename(from, to), from, to);
  }

  private Call rename2() {
    Path from = existing();
    Path to = random.nextBoolean() ? fresh() : existing();
    Rename option = oneOf(List.of(Rename.NONE, Rename.OVERWRITE));
    return effect("rename2", fs -> fs.rename(from, to, option), from, to, option);
  }

  private Call delete() {
    Path path = existing();
    boolean recursive = random.nextBoolean();
    return change("delete", fs -> fs.delete(path, recursive), path, recursive);
  }

  private Call setPermission() {
    Path path = existing();
    FsPermission mode = mode();
    return effect("setPermission", fs -> fs.setPermission(path, mode), path, mode);
  }

  private Call setOwner() {
    Path path = existing();
    String user = random.nextInt(3) == 0 ? null : oneOf(USERS);
    String group = user != null && random.nextBoolean() ? null : oneOf(GROUPS);
    return effect("setOwner", fs -> fs.setOwner(path, user, group), path, user, group);
  }

  private Call setTimes() {
    Path path = existing();
    long modified = random.nextInt(4) == 0 ? -1 : 1 + random.nextInt(1_000_000);
    long accessed = random.nextInt(4) == 0 ? -1 : 1 + random.nextInt(1_000_000);
    return effect("setTimes", fs -> fs.setTimes(path, modified, accessed), path, modified, accessed);
  }

  private Call setReplication() {
    Path path = file();
    short replication = (short) random.nextInt(4);
    return change("setReplication", fs -> fs.setReplication(path, replication), path, replication);
  }

  private Call truncate() {
    Path path = file();
    long length = oneOf(List.of(0, 0, 1, 600, 5000));
    return effect("truncate", fs -> {
      // HDFS truncates within a block in the background.
      for (boolean done = fs.truncate(path, length); !done; done = fs.isFileClosed(path)) {
        Thread.sleep(20);
      }
    }, path, length);
  }

  private Call concat() {
    Path target = file();
    List<String> siblings = paths("file").stream()
        .filter(path -> !new Path(path).equals(target) && new Path(path).getParent().equals(target.getParent()))
        .toList();
    Path source = siblings.isEmpty() || random.nextInt(4) == 0 ? file() : new Path(oneOf(siblings));
    return effect("concat", fs -> fs.concat(target, new Path[] {source}), target, source);
  }

  private Call changeAcl() {
    Path path = existing();
    String scope = random.nextInt(3) == 0 ? "default:" : "";
    String entry = scope + oneOf(List.of("user:dora", "user:daemon", "group:daemon", "group:", "mask:"));
    String granted = entry + ":" + oneOf(List.of(FsAction.values())).SYMBOL;
    String whole = "user::rwx,other::r-x," + (entry.equals("group:") ? "" : "group::r-x,") + granted;
    return switch (random.nextInt(7)) {
      case 0 -> effect("setAcl", fs -> fs.setAcl(path, AclEntry.parseAclSpec(whole, true)), path, whole);
      case 1 -> effect("removeAcl", fs -> fs.removeAcl(path), path);
      case 2 -> effect("removeDefaultAcl", fs -> fs.removeDefaultAcl(path), path);
      case 3 -> effect("removeAclEntries",
          fs -> fs.removeAclEntries(path, AclEntry.parseAclSpec(entry, false)), path, entry);
      default -> effect("modifyAclEntries",
          fs -> fs.modifyAclEntries(path, AclEntry.parseAclSpec(granted, true)), path, granted);
    };
  }

  private Call changeXAttr() {
    Path path = xattrHolder();
    String name = xattrName();
    if (random.nextInt(3) == 0) {
      return effect("removeXAttr", fs -> fs.removeXAttr(path, name), path, name);
    }
    byte[] value = random.nextInt(6) == 0 ? null : Checks.content(random.nextLong(), random.nextInt(3));
    EnumSet<XAttrSetFlag> flags = oneOf(List.of(
        EnumSet.of(XAttrSetFlag.CREATE), EnumSet.of(XAttrSetFlag.REPLACE), EnumSet.allOf(XAttrSetFlag.class)));
    return effect("setXAttr", fs -> fs.setXAttr(path, name, value, flags), path, name, Arrays.toString(value), flags);
  }

  /** The quotas are never reached: HDFS charges a whole block for an open file. */
  private Call setQuota() {
    Path path = existing();
    List<Long> quotas = List.of(1L << 40, 1L << 41, HdfsConstants.QUOTA_RESET, HdfsConstants.QUOTA_DONT_SET);
    long names = oneOf(quotas);
    long space = oneOf(quotas);
    return effect("setQuota", fs -> fs.setQuota(path, names, space), path, names, space);
  }

  private Call snapshot() {
    Path path = random.nextInt(10) == 0 ? existing() : new Path(tree.firstKey());
    String name = oneOf(SNAPSHOTS);
    String other = oneOf(SNAPSHOTS);
    String from = random.nextInt(4) == 0 ? "" : name;
    String to = random.nextInt(4) == 0 ? "" : SNAPSHOTS.get(1 - SNAPSHOTS.indexOf(name));
    return switch (random.nextInt(16)) {
      case 0 -> effect("allowSnapshot", fs -> fs.allowSnapshot(path), path);
      case 1 -> effect("disallowSnapshot", fs -> {
        fs.disallowSnapshot(path);
        fs.allowSnapshot(new Path(tree.firstKey()));
      }, path);
      case 2 -> effect("deleteSnapshot", fs -> fs.deleteSnapshot(path, name), path, name);
      case 3 -> effect("renameSnapshot", fs -> fs.renameSnapshot(path, name, other), path, name, other);
      case 4 -> request("getSnapshottableDirListing", fs -> fs.getSnapshottableDirListing());
      case 5 -> request("getSnapshotListing", fs -> fs.getSnapshotListing(path), path);
      case 6 -> request("listSnapshots", fs -> fs.listStatus(new Path(path, ".snapshot")), path);
      case 7, 8, 9 -> request("getSnapshotDiffReport",
          fs -> namenode(fs).getSnapshotDiffReport(path.toString(), from, to), path, from, to);
      // The client assembles this report from getSnapshotDiffReportListing.
      case 10, 11, 12, 13 -> query("snapshotDiff", fs -> fs.getSnapshotDiffReport(path, from, to).getDiffList().stream()
          .map(Object::toString).sorted().toList(), path, from, to);
      default -> effect("createSnapshot", fs -> fs.createSnapshot(path, name), path, name);
    };
  }

  /** Calls that need an open file or a link. The path is gone afterwards. */
  private Call sequence() {
    Path path = new Path(tree.firstKey(), "temporary");
    String name = path.toString();
    return oneOf(List.of(
        effect("hsync", fs -> {
          try (FSDataOutputStream out = fs.create(path)) {
            out.write(new byte[700]);
            ((HdfsDataOutputStream) out).hsync(EnumSet.of(HdfsDataOutputStream.SyncFlag.UPDATE_LENGTH));
            fs.isFileClosed(path);
            fs.getFileStatus(path);
            Checks.read(fs, path);
          }
          fs.delete(path, false);
        }, path),
        effect("pipeline", fs -> {
          String client = fs.getClient().getClientName();
          try (FSDataOutputStream out = fs.create(path)) {
            long id = namenode(fs).getFileInfo(name).getFileId();
            LocatedBlock block = namenode(fs).addBlock(name, client, null, null, id, null, null);
            namenode(fs).getAdditionalDatanode(name, id, block.getBlock(), Arrays.copyOf(block.getLocations(), 1),
                Arrays.copyOf(block.getStorageIDs(), 1), DatanodeInfo.EMPTY_ARRAY, 1, client);
            var updated = namenode(fs).updateBlockForPipeline(block.getBlock(), client).getBlock();
            namenode(fs).updatePipeline(client, block.getBlock(), updated, block.getLocations(), block.getStorageIDs());
            namenode(fs).abandonBlock(updated, id, name, client);
          }
          fs.delete(path, false);
        }, path),
        effect("createSymlink", fs -> {
          fs.getClient().createSymlink("a", name, false);
          namenode(fs).getLinkTarget(name);
          namenode(fs).getFileLinkInfo(name);
          namenode(fs).delete(name, false);
        }, path)));
  }

  private Call query() {
    Path path = sometimesInSnapshot(existing(), 3);
    Path holder = sometimesInSnapshot(xattrHolder(), 3);
    Path file = sometimesInSnapshot(file(), 3);
    String name = xattrName();
    String after = oneOf(NAMES);
    long offset = oneOf(List.of(0, 1, 600, 5000));
    FsAction action = oneOf(List.of(FsAction.values()));
    return oneOf(List.of(
        request("getFileStatus", fs -> fs.getFileStatus(path), path),
        request("getFileLinkInfo", fs -> namenode(fs).getFileLinkInfo(path.toString()), path),
        request("getLocatedFileInfo", fs -> namenode(fs).getLocatedFileInfo(path.toString(), true), path),
        request("listStatus", fs -> fs.listStatus(path), path),
        request("getListing", fs -> namenode(fs).getListing(path.toString(), after.getBytes(), true), path, after),
        request("getBlockLocations", fs -> namenode(fs).getBlockLocations(file.toString(), offset, 1000), file, offset),
        request("getPreferredBlockSize", fs -> namenode(fs).getPreferredBlockSize(file.toString()), file),
        request("isFileClosed", fs -> fs.isFileClosed(file), file),
        request("recoverLease", fs -> fs.recoverLease(file), file),
        request("getContentSummary", fs -> fs.getContentSummary(path), path),
        request("getQuotaUsage", fs -> fs.getQuotaUsage(path), path),
        request("getStoragePolicy", fs -> fs.getStoragePolicy(path), path),
        request("getErasureCodingPolicy", fs -> fs.getErasureCodingPolicy(path), path),
        request("getAclStatus", fs -> fs.getAclStatus(path), path),
        request("getXAttr", fs -> fs.getXAttr(holder, name), holder, name),
        request("getXAttrs", fs -> fs.getXAttrs(holder), holder),
        request("listXAttrs", fs -> fs.listXAttrs(holder), holder),
        request("access", fs -> fs.access(path, action), path, action),
        query("open", fs -> Arrays.hashCode(Checks.read(fs, file)), file)));
  }

  private static ClientProtocol namenode(DistributedFileSystem fs) {
    return fs.getClient().getNamenode();
  }

  static String describe(FileStatus status) {
    long modified = status.getModificationTime();
    return "%s %s%s %s:%s length=%d replication=%d block=%d modified=%s".formatted(
        status.isDirectory() ? "directory" : "file", status.getPermission(), status.hasAcl() ? "+" : "",
        status.getOwner(), status.getGroup(), status.getLen(), status.getReplication(), status.getBlockSize(),
        modified < SET_TIMES_END ? modified : "now");
  }

  static String describe(Map<String, byte[]> xattrs) {
    Map<String, String> sorted = new TreeMap<>();
    xattrs.forEach((name, value) -> sorted.put(name, Arrays.toString(value)));
    return sorted.toString();
  }

  /** A query whose whole result is in the namenode's reply, which Parity compares. */
  static Call request(String name, Effect request, Object... arguments) {
    return query(name, effect(name, request).body(), arguments);
  }

  private static Call query(String name, Body body, Object... arguments) {
    return new Call(name, Arrays.asList(arguments), false, body);
  }

  private static Call change(String name, Body body, Object... arguments) {
    return new Call(name, Arrays.asList(arguments), true, body);
  }

  private static Call effect(String name, Effect effect, Object... arguments) {
    return change(name, fs -> {
      effect.run(fs);
      return "ok";
    }, arguments);
  }

  private List<String> paths(String kind) {
    return new ArrayList<>(tree.keySet().stream().filter(path -> tree.get(path).startsWith(kind)).toList());
  }

  /** Usually a name in a directory; sometimes one below a file, or below a missing directory. */
  private Path fresh() {
    Path parent = new Path(oneOf(paths(random.nextInt(12) == 0 ? "" : "directory")));
    Path path = new Path(parent, oneOf(NAMES));
    return random.nextInt(6) == 0 ? new Path(path, oneOf(NAMES)) : path;
  }

  /** Usually a path that exists. It is never the top directory. */
  private Path existing() {
    List<String> paths = paths("");
    paths.remove(0);
    return paths.isEmpty() || random.nextInt(8) == 0 ? fresh() : sometimesInSnapshot(new Path(oneOf(paths)), 20);
  }

  private Path sometimesInSnapshot(Path path, int oneIn) {
    if (!snapshots || path.toString().contains(".snapshot") || random.nextInt(oneIn) > 0) {
      return path;
    }
    String top = tree.firstKey();
    return new Path(top + "/.snapshot/" + oneOf(SNAPSHOTS) + path.toString().substring(top.length()));
  }

  private Path file() {
    List<String> files = paths("file");
    return files.isEmpty() || random.nextInt(6) == 0 ? existing() : new Path(oneOf(files));
  }

  /** Often the same path, so that calls find the attributes of earlier ones. */
  private Path xattrHolder() {
    return tree.size() > 1 && random.nextInt(4) > 0 ? new Path(tree.higherKey(tree.firstKey())) : existing();
  }

  private String xattrName() {
    return oneOf(List.of("user.a", "user.a", "user.a", "user.b", "trusted.a"));
  }

  private FsPermission mode() {
    int mode = oneOf(List.of(0777, 0777, 0777, 01777, 0755, 0770, 0666, 0644, 0700, random.nextInt(01000)));
    return new FsPermission((short) mode);
  }

  private byte[] bytes() {
    return Checks.content(random.nextLong(), oneOf(List.of(0, 1, 600, 2000)));
  }

  private <T> T oneOf(List<T> choices) {
    return choices.get(random.nextInt(choices.size()));
  }
}
