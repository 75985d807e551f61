import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** The differences that Parity accepts. docs/reference/hdfs.md lists the same ones. */
final class Differences {
  /** How much of a field is compared. */
  enum Rule { EXACT, UNORDERED, FIRST, TIME, MODE, IS_SET, IGNORED }

  /** A regular expression for MESSAGE.FIELD. */
  private record Field(Rule rule, String names) {}

  private static final List<Field> FIELDS = List.of(
      // Each cluster has its own clock, identifiers, addresses and disks.
      new Field(Rule.TIME, ".*\\.(modification_time|access_time|lastUpdate)"),
      new Field(Rule.IS_SET, ".*\\.(fileId|dirId|poolId|blockId|generationStamp|storageIDs|storageUuid|capacity|remaining)"),
      new Field(Rule.IS_SET, "DatanodeID\\.(hostName|datanodeUuid|xferPort|infoPort|ipcPort)|DatanodeInfo\\.location"),
      new Field(Rule.IGNORED, ".*\\.(snapshotID|used|dfsUsed|nonDfsUsed|blockPoolUsed|xceiverCount|numBlocks)"),
      // These depend on the number of datanodes, and on when they last reported.
      new Field(Rule.FIRST, "LocatedBlock\\.(locs|isCached|storageTypes)|GetDatanode.*Response\\..*|.*\\.storageReports"),
      new Field(Rule.IGNORED, ".*\\.(under_replicated|low_redundancy|highest_prio_.*|pending_deletion_blocks)"),
      new Field(Rule.IS_SET, "FsServerDefaults\\.replication"),
      new Field(Rule.IGNORED, "DatanodeInfo\\.(lastUpdateMonotonic|lastBlockReport.*)"),
      // Cairn's block tokens name the file, so they exist without security too.
      new Field(Rule.IGNORED, "LocatedBlock\\.blockToken"),
      // Cairn has one storage policy, and its own erasure coding policies and limit on snapshots.
      new Field(Rule.IGNORED, ".*\\.(policies|replicationFallbackPolicy|ecPolicies|codec|snapshot_quota)|ECTopologyVerifierResult.*"),
      // Cairn also marks an ACL in the mode, where Hadoop 2's clients look for it.
      new Field(Rule.MODE, "FsPermission\\.perm"),
      // Clients treat cursors as opaque, and only display a volume's path.
      new Field(Rule.IGNORED, "CorruptFileBlocks\\.cookie|GetBatchedListingResponse\\.startAfter|StorageReport\\.mount"),
      // HDFS promises no order.
      new Field(Rule.UNORDERED, ".*\\.(xAttrs|diffReportEntries|(modified|created|deleted)Entries)"));

  /** Cairn's blocks are equal ranges of a file, so these differ after concat, and after an append with NEW_BLOCK. */
  static final String BLOCK_LAYOUT = "LocatedBlocks\\.blocks|LocatedBlock\\.offset|ExtendedBlock\\.numBytes";

  /** These calls are left out after removeXAttr, which changes HDFS's diff of two older snapshots. */
  static final String DIFFS = "snapshotDiff|getSnapshotDiffReport";

  /** HDFS adds what only snapshots still hold. */
  static final String USAGE = "(QuotaUsage|ContentSummary)\\.(.*Count|length|spaceConsumed|snapshot.*)";

  /** The calls after which the trees may differ: HDFS ignores a mask that is the only default entry. */
  static final String OTHER_EFFECT = "(setAcl|modifyAclEntries).*default:mask:.*";

  /** Regular expressions for a call's name or "MESSAGE.FIELD of METHOD PATH", and for the start of each side's outcome. */
  private record Difference(String name, String hdfs, String cairn) {}

  private static final String OTHER_FAULT =
      "(FileNotFound|FileAlreadyExists|PathIsNotDirectory|PathIsNotEmptyDirectory|Snapshot)Exception";

  private static final List<Difference> KNOWN = List.of(
      // An append starts a new pipeline, truncate needs no recovery, and the namenode knows an open file's length.
      new Difference("AppendResponse.block .*", ".*", "\\[]"),
      new Difference("TruncateResponse.result .*|LocatedBlocks.isLastBlockComplete .*", "\\[false]", "\\[true]"),
      new Difference("LocatedBlocks.fileLength .*", "\\[0]", "\\[700]"),
      // Clients read none of these.
      new Difference("LocatedBlock.offset of (getAdditionalDatanode|updateBlock).*", ".*", ".*"),
      // A block's location is a gateway. Only the datanode report describes disks.
      new Difference("Datanode(ID.infoPort|Info.(capacity|remaining|lastUpdate)) of (?!getDatanode).*", ".*", "\\[(unset|0)]"),
      // HDFS repeats a file on every page, and counts the live entries for a snapshot.
      new Difference("DirectoryListing.partialListing .*", "\\[\\[fileType.IS_FILE., path.''", "\\[]"),
      new Difference("HdfsFileStatus.childrenNum of getListing .*/\\.snapshot", ".*", ".*"),
      new Difference("listSnapshots", "SnapshotException", "FileNotFoundException"),
      // A diff needs permission to list what changed. HDFS asks for the whole of both snapshots, but not for the live tree.
      new Difference("snapshotDiff|getSnapshotDiffReport", "AccessControlException", "ok|\\[|PathIsNotDirectory"),
      new Difference("snapshotDiff|getSnapshotDiffReport", "ok|\\[", "AccessControlException .*user=(?!root)"),
      // A call with two faults may be refused for either.
      new Difference(".*", "AccessControlException .*(Permission|Access) denied", OTHER_FAULT),
      new Difference(".*", OTHER_FAULT, "AccessControlException .*Permission denied"),
      new Difference("rename|concat|rename2", "AccessControlException", "false|IOException"),
      new Difference("rename2", "IOException .* under source", OTHER_FAULT),
      new Difference(".*", "SnapshotAccessControlException", "FileNotFoundException"),
      new Difference("concat", "SnapshotException", "HadoopIllegalArgumentException"),
      // These change nothing. If they did, the trees would differ.
      new Difference("setOwner", "AccessControlException .*does not belong", "ok"),
      new Difference("rename", "AccessControlException", "true"),
      new Difference("unsetErasureCodingPolicy", "NoECPolicySetException", "ok"),
      // Cairn has no reason to refuse these.
      new Difference("concat", "HadoopIllegalArgumentException .* (not in the same directory|or empty)|SnapshotException", "ok"),
      new Difference("getContentSummary|getQuotaUsage", "AccessControlException .*READ_EXECUTE", "ok"),
      new Difference("listStatus|getListing", "AccessControlException .*READ_EXECUTE.*:d(...)*r.-", "ok"),
      new Difference("getHAServiceState", "ServiceFailedException", "ok"),
      // HDFS ignores a lone default mask on a file.
      new Difference("setAcl|modifyAclEntries", "ok", "AclException .* only directories may have a default ACL"));

  private static final Map<String, Rule> RULES = new HashMap<>();

  private Differences() {}

  static Rule rule(String field) {
    return RULES.computeIfAbsent(field, name ->
        FIELDS.stream().filter(known -> name.matches(known.names)).map(Field::rule).findFirst().orElse(Rule.EXACT));
  }

  static boolean isKnown(String name, String hdfs, String cairn) {
    return KNOWN.stream().anyMatch(known ->
        name.matches(known.name) && hdfs.matches("(" + known.hdfs + ").*") && cairn.matches("(" + known.cairn + ").*"));
  }
}
