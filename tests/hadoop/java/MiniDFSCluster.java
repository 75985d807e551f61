package org.apache.hadoop.hdfs;

import static org.mockito.Mockito.RETURNS_DEEP_STUBS;
import static org.mockito.Mockito.any;
import static org.mockito.Mockito.anyString;
import static org.mockito.Mockito.doReturn;
import static org.mockito.Mockito.mock;
import static org.mockito.Mockito.when;

import java.io.File;
import java.io.IOException;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.net.InetSocketAddress;
import java.net.URI;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import org.apache.commons.lang3.reflect.FieldUtils;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.crypto.CryptoProtocolVersion;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.SafeModeAction;
import org.apache.hadoop.fs.StorageType;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.fs.permission.PermissionStatus;
import org.apache.hadoop.hdfs.protocol.HdfsConstants;
import org.apache.hadoop.hdfs.protocol.SnapshottableDirectoryStatus;
import org.apache.hadoop.hdfs.server.namenode.AclEntryStatusFormat;
import org.apache.hadoop.hdfs.server.namenode.AclFeature;
import org.apache.hadoop.hdfs.server.namenode.FSNamesystem;
import org.apache.hadoop.hdfs.server.namenode.INodeDirectory;
import org.apache.hadoop.hdfs.server.namenode.NameNode;
import org.apache.hadoop.hdfs.server.protocol.NamenodeProtocols;
import org.apache.hadoop.io.IOUtils;
import org.apache.hadoop.ipc.RemoteException;

/**
 * Replaces Hadoop's class of this name, so that HDFS's tests use a running cluster instead of starting one.
 *
 * <p>A new cluster is the same one, emptied. Restarts and server settings have no effect. A test that reaches into a
 * server meets a mock or a missing method, so it fails on a real HDFS too.
 */
public class MiniDFSCluster implements AutoCloseable {
  private static final URI ADDRESS = URI.create("hdfs://localhost:8020");
  private static final int HTTP_PORT = 9870;
  private static final Path ROOT = new Path("/");
  private static DistributedFileSystem superuser;

  private final Configuration conf;
  private final Set<FileSystem> clients = ConcurrentHashMap.newKeySet();

  public static class Builder {
    private final Configuration conf;
    private boolean format = true;
    private int datanodes = 1;

    public Builder(Configuration conf) { this.conf = conf; }
    public Builder(Configuration conf, File directory) { this(conf); }
    public Builder numDataNodes(int count) { datanodes = count; return this; }
    public Builder format(boolean format) { this.format = format; return this; }
    public Builder racks(String[] racks) { return this; }
    public Builder hosts(String[] hosts) { return this; }
    public Builder nameNodePort(int port) { return this; }
    public Builder nameNodeHttpPort(int port) { return this; }
    public Builder storageTypes(StorageType[] types) { return this; }
    public Builder storageTypes(StorageType[][] types) { return this; }
    public Builder storagesPerDatanode(int count) { return this; }
    public Builder waitSafeMode(boolean wait) { return this; }
    public Builder checkDataNodeHostConfig(boolean check) { return this; }
    public Builder checkExitOnShutdown(boolean check) { return this; }
    public Builder manageNameDfsDirs(boolean manage) { return this; }
    public Builder manageDataDfsDirs(boolean manage) { return this; }
    public MiniDFSCluster build() throws IOException { return new MiniDFSCluster(this); }
  }

  protected MiniDFSCluster(Builder builder) throws IOException {
    conf = builder.conf;
    FileSystem.enableSymlinks();
    FileSystem.setDefaultUri(conf, ADDRESS);
    conf.set("dfs.namenode.http-address", "localhost:" + HTTP_PORT);
    conf.set("dfs.namenode.rpc-address", ADDRESS.getAuthority());
    conf.setInt("dfs.replication", Math.max(1, Math.min(conf.getInt("dfs.replication", 3), builder.datanodes)));
    leaveSafeMode();
    if (builder.format) {
      empty(superuser());
    }
    evictCachedClients();
  }

  /** Real clusters have different ports, so they never share a client, nor close each other's. */
  private static void evictCachedClients() {
    try {
      Object cache = FieldUtils.readStaticField(FileSystem.class, "CACHE", true);
      synchronized (cache) {
        ((Map<?, ?>) FieldUtils.readField(cache, "map", true)).clear();
      }
    } catch (IllegalAccessException error) {
      throw new AssertionError(error);
    }
  }

  private static synchronized DistributedFileSystem superuser() throws IOException {
    if (superuser == null) {
      Configuration conf = new HdfsConfiguration();
      conf.setBoolean("fs.hdfs.impl.disable.cache", true);
      conf.set("dfs.client.context", "superuser");
      try {
        superuser = (DistributedFileSystem) FileSystem.get(ADDRESS, conf, "root");
      } catch (InterruptedException error) {
        throw new IOException(error);
      }
    }
    return superuser;
  }

  private static void empty(DistributedFileSystem fs) throws IOException {
    SnapshottableDirectoryStatus[] snapshottable = fs.getSnapshottableDirListing();
    for (int index = 0; snapshottable != null && index < snapshottable.length; index++) {
      Path directory = snapshottable[index].getFullPath();
      for (FileStatus snapshot : fs.listStatus(new Path(directory, ".snapshot"))) {
        fs.deleteSnapshot(directory, snapshot.getPath().getName());
      }
      fs.getClient().disallowSnapshot(directory.toUri().getPath());
    }
    for (FileStatus entry : fs.listStatus(ROOT)) {
      fs.delete(entry.getPath(), true);
    }
    if (fs.getErasureCodingPolicy(ROOT) != null) {
      fs.unsetErasureCodingPolicy(ROOT);
    }
    for (String name : fs.listXAttrs(ROOT)) {
      fs.removeXAttr(ROOT, name);
    }
    fs.unsetStoragePolicy(ROOT);
    fs.removeAcl(ROOT);
    fs.setOwner(ROOT, "root", "supergroup");
    fs.setPermission(ROOT, new FsPermission((short) 0755));
    unblock();
  }

  /** Ends safe mode and clears the root's quotas. A failed test may leave either behind for the rest of its class. */
  public static void unblock() throws IOException {
    leaveSafeMode();
    superuser().setQuota(ROOT, HdfsConstants.QUOTA_RESET, HdfsConstants.QUOTA_RESET);
  }

  private static void leaveSafeMode() throws IOException {
    if (superuser().isInSafeMode()) {
      superuser().setSafeMode(SafeModeAction.LEAVE);
    }
  }

  public NamenodeProtocols getNameNodeRpc() {
    InvocationHandler forward = (proxy, method, arguments) -> {
      // A local call may omit the versions, but the wire needs them.
      int versions = List.of(method.getParameterTypes()).indexOf(CryptoProtocolVersion[].class);
      if (versions >= 0 && arguments[versions] == null) {
        arguments[versions] = CryptoProtocolVersion.supported();
      }
      try {
        return method.invoke(getFileSystem().getClient().getNamenode(), arguments);
      } catch (InvocationTargetException error) {
        // The caller expects a local call.
        throw error.getCause() instanceof RemoteException remote ? remote.unwrapRemoteException() : error.getCause();
      }
    };
    Class<?>[] interfaces = {NamenodeProtocols.class};
    return (NamenodeProtocols) Proxy.newProxyInstance(getClass().getClassLoader(), interfaces, forward);
  }

  public NameNode getNameNode() {
    NameNode namenode = mock(NameNode.class, RETURNS_DEEP_STUBS);
    doReturn(new InetSocketAddress("localhost", ADDRESS.getPort())).when(namenode).getNameNodeAddress();
    doReturn(ADDRESS.getAuthority()).when(namenode).getHostAndPort();
    doReturn(new InetSocketAddress("localhost", HTTP_PORT)).when(namenode).getHttpAddress();
    doReturn(getNameNodeRpc()).when(namenode).getRpcServer();
    return namenode;
  }

  /** The ACL tests ask the namesystem whether an inode has an ACL. The answer comes from the cluster. */
  public FSNamesystem getNamesystem() throws IOException {
    FSNamesystem namesystem = mock(FSNamesystem.class, RETURNS_DEEP_STUBS);
    when(namesystem.getFSDirectory().getINode(anyString(), any())).thenAnswer(call -> {
      var entries = superuser().getAclStatus(new Path(call.<String>getArgument(0))).getEntries();
      var inode = new INodeDirectory(0, null, new PermissionStatus("", "", FsPermission.getDefault()), 0);
      if (!entries.isEmpty()) {
        inode.addAclFeature(new AclFeature(AclEntryStatusFormat.toInt(entries)));
      }
      return inode;
    });
    // Some tests wait for this queue to drain.
    when(namesystem.getBlockManager().getMarkedDeleteQueue()).thenReturn(new ConcurrentLinkedQueue<>());
    return namesystem;
  }

  public DistributedFileSystem getFileSystem() throws IOException {
    return closeAtShutdown(FileSystem.get(ADDRESS, conf));
  }

  public FileSystem getNewFileSystemInstance(int index) throws IOException {
    return closeAtShutdown(FileSystem.newInstance(ADDRESS, conf));
  }

  private DistributedFileSystem closeAtShutdown(FileSystem client) {
    clients.add(client);
    return (DistributedFileSystem) client;
  }

  /** Tests rely on a restart to end safe mode. */
  public void restartNameNodes() throws IOException {
    leaveSafeMode();
  }

  public void shutdown(boolean delete, boolean closeClients) {
    if (closeClients) {
      clients.forEach(IOUtils::closeStream);
      clients.clear();
    }
    evictCachedClients();
  }

  public static String getBaseDirectory() { return "data/dfs/"; }
  public DistributedFileSystem getFileSystem(int index) throws IOException { return getFileSystem(); }
  public NameNode getNameNode(int index) { return getNameNode(); }
  public NamenodeProtocols getNameNodeRpc(int index) { return getNameNodeRpc(); }
  public FSNamesystem getNamesystem(int index) throws IOException { return getNamesystem(); }
  public Configuration getConfiguration(int index) { return conf; }
  public String getHttpUri(int index) { return "http://localhost:" + HTTP_PORT; }
  public URI getURI() { return ADDRESS; }
  public URI getURI(int index) { return ADDRESS; }
  public int getNameNodePort() { return ADDRESS.getPort(); }
  public int getNameNodePort(int index) { return ADDRESS.getPort(); }
  public boolean isClusterUp() { return true; }
  public boolean isDataNodeUp() { return true; }
  public void waitActive() {}
  public void waitActive(int index) {}
  public void waitClusterUp() {}
  public void triggerBlockReports() {}
  public void triggerHeartbeats() {}
  public void restartNameNode(int index) throws IOException { restartNameNodes(); }
  public void restartNameNode(boolean wait) throws IOException { restartNameNodes(); }
  public void restartNameNode(String... arguments) throws IOException { restartNameNodes(); }
  public void shutdownDataNodes() {}

  public void shutdown() { shutdown(false); }
  public void shutdown(boolean delete) { shutdown(delete, true); }
  @Override public void close() { shutdown(); }
}
