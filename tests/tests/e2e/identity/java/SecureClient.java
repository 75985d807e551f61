import java.io.BufferedReader;
import java.io.File;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.URI;
import java.security.PrivilegedExceptionAction;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.hdfs.DFSClient;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.hdfs.protocolPB.PBHelperClient;
import org.apache.hadoop.security.Credentials;
import org.apache.hadoop.security.UserGroupInformation;
import org.apache.hadoop.security.token.Token;

/**
 * Hadoop clients under the control of a test, so that one JVM serves many cases.
 *
 * <p>Reads lines of "CLIENT COMMAND ARGUMENT...", separated by tabs. Answers each with "ok RESULT" or
 * "error CLASS MESSAGE".
 */
final class SecureClient {
  /** Every file is a prefix of this. */
  private static final byte[] CONTENT = Checks.content(1, 4 * Checks.BLOCK);

  private final Configuration conf = Checks.configuration();
  private final UserGroupInformation user;
  private DistributedFileSystem fs;
  private FSDataOutputStream output;
  private FSDataInputStream input;

  /** Takes the configuration directory, then KEY=VALUE for Hadoop or for ticket, keytab, principal, token and as. */
  private SecureClient(String[] arguments) throws Exception {
    conf.addResource(new Path(arguments[0], "core-site.xml"));
    conf.addResource(new Path(arguments[0], "hdfs-site.xml"));
    Arrays.stream(arguments).skip(1).map(it -> it.split("=", 2)).forEach(it -> conf.set(it[0], it[1]));
    UserGroupInformation.setConfiguration(conf);
    user = conf.get("as") == null ? login() : UserGroupInformation.createProxyUser(conf.get("as"), login());
  }

  public static void main(String[] unused) throws Exception {
    Map<String, SecureClient> clients = new HashMap<>();
    BufferedReader requests = new BufferedReader(new InputStreamReader(System.in));
    for (String line = requests.readLine(); line != null; line = requests.readLine()) {
      String[] words = line.split("\t");
      String[] arguments = Arrays.copyOfRange(words, 2, words.length);
      try {
        if (words[1].equals("connect")) {
          clients.put(words[0], new SecureClient(arguments));
        }
        SecureClient client = clients.get(words[0]);
        PrivilegedExceptionAction<Object> action = () -> client.run(words[1], arguments);
        System.out.println("ok " + client.user.doAs(action));
      } catch (Exception | AssertionError error) {
        System.out.println("error " + error.toString().replace('\n', ' '));
      }
    }
    Runtime.getRuntime().halt(0);
  }

  private UserGroupInformation login() throws Exception {
    if (conf.get("ticket") != null) {
      return UserGroupInformation.getUGIFromTicketCache(conf.get("ticket"), null);
    }
    if (conf.get("keytab") != null) {
      return UserGroupInformation.loginUserFromKeytabAndReturnUGI(conf.get("principal"), conf.get("keytab"));
    }
    // The name is only a claim, which the cluster must ignore.
    UserGroupInformation remote = UserGroupInformation.createRemoteUser("root");
    if (conf.get("token") != null) {
      remote.addCredentials(Credentials.readTokenStorageFile(new File(conf.get("token")), conf));
    }
    return remote;
  }

  private Object run(String command, String[] arguments) throws Exception {
    Path path = arguments.length == 0 ? null : new Path(arguments[0]);
    return switch (command) {
      case "connect" -> fs = (DistributedFileSystem) FileSystem.newInstance(conf);
      case "owner" -> fs.getFileStatus(path).getOwner();
      case "mkdir" -> fs.mkdirs(path);
      case "checksum" -> fs.getFileChecksum(path).getAlgorithmName();
      case "xattrs" -> fs.listXAttrs(path);
      case "first-block" -> HexFormat.of().formatHex(
          PBHelperClient.convertLocatedBlock(fs.getClient().getLocatedBlocks(arguments[0], 0).get(0)).toByteArray());
      case "renew-token" -> token(arguments[0]).renew(conf);
      default -> {
        perform(command, path, arguments);
        yield "";
      }
    };
  }

  private void perform(String command, Path path, String[] arguments) throws Exception {
    switch (command) {
      case "create" -> output = fs.createFile(path).permission(new FsPermission(arguments[1])).recursive()
          .blockSize(Checks.BLOCK).build();
      case "append" -> output = fs.append(path);
      case "write" -> {
        output.write(CONTENT, (int) output.getPos(), Integer.parseInt(arguments[0]));
        output.hsync();
      }
      case "close" -> output.close();
      case "abandon" -> fs.getClient().closeAllFilesBeingWritten(true);
      case "verify" -> Checks.checkFile(fs, path, Arrays.copyOf(CONTENT, Integer.parseInt(arguments[1])));
      case "open" -> input = fs.open(path);
      case "read" -> {
        byte[] bytes = new byte[100];
        input.readFully(0, bytes);
        Checks.checkBytes(Arrays.copyOf(CONTENT, bytes.length), bytes, "a positional read");
      }
      case "large-messages" -> {
        byte[] value = Arrays.copyOf(CONTENT, 65_536);
        fs.setXAttr(path, "user.large", value);
        Checks.checkBytes(value, fs.getXAttr(path, "user.large"), "a value beyond SASL's buffer");
      }
      case "fetch-token" -> {
        Credentials credentials = new Credentials();
        Token<?> token = fs.getDelegationToken(arguments[1]);
        credentials.addToken(token.getService(), token);
        credentials.writeTokenStorageFile(new Path("file://" + path), conf);
      }
      case "cancel-token" -> token(arguments[0]).cancel(conf);
      case "storm" -> storm(Integer.parseInt(arguments[0]));
      default -> throw new IllegalArgumentException(command);
    }
  }

  /** Hadoop opens a connection for each user object. Acting for oneself needs no proxy rule. */
  private void storm(int connections) throws Exception {
    URI namenode = URI.create("hdfs://" + conf.get("dfs.namenode.rpc-address.cairn.nn1"));
    PrivilegedExceptionAction<Object> call = () -> new DFSClient(namenode, conf).getFileInfo("/");
    Callable<Object> connect = () -> UserGroupInformation.createProxyUser(user.getUserName(), user).doAs(call);
    for (Future<Object> result : Executors.newFixedThreadPool(8).invokeAll(Collections.nCopies(connections, connect))) {
      try {
        result.get();
      } catch (ExecutionException error) {
        // `doAs` would hide the cause of any other checked exception.
        throw new IOException(error.getCause());
      }
    }
  }

  private Token<?> token(String file) throws Exception {
    return Credentials.readTokenStorageFile(new File(file), conf).getAllTokens().iterator().next();
  }
}
