import java.util.List;

/** The differences that Parity accepts. docs/guide/migrate-from-hdfs.md lists the same ones. */
final class Differences {
  /** Regular expressions for the name of a call, and for the start of each side's outcome. */
  private record Difference(String call, String hdfs, String cairn) {}

  private static final List<Difference> KNOWN = List.of(
      new Difference(".*", "FileNotFoundException|FileAlreadyExistsException", "AccessControlException"),
      new Difference(".*", "FileNotFoundException", "ParentNotDirectoryException"),
      new Difference(".*", "(AccessControl|IllegalState)Exception .*is not a directory", "ParentNotDirectoryException|false"),
      new Difference("rename|rename2|concat", "AccessControlException", "false|IOException|FileNotFoundException"),
      new Difference("rename2", "IOException .* under source", "FileNotFoundException"),
      new Difference("concat", "HadoopIllegalArgumentException .* (not in the same directory|or empty)", "ok"),
      new Difference("getContentSummary", "AccessControlException .*READ_EXECUTE", "directories="),
      new Difference("setTimes", "ok", "AccessControlException"),
      new Difference("getXAttr", "null|AccessControlException .* for xattr", "IOException .* not found"),
      new Difference("modifyAclEntries", "ok", "AclException .* only directories may have a default ACL"));

  private Differences() {}

  static boolean isKnown(String call, String hdfs, String cairn) {
    return KNOWN.stream().anyMatch(known ->
        call.matches(known.call) && hdfs.matches("(" + known.hdfs + ").*") && cairn.matches("(" + known.cairn + ").*"));
  }
}
