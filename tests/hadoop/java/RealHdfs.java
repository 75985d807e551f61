import java.io.File;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.hdfs.HdfsConfiguration;
import org.apache.hadoop.hdfs.MiniDFSCluster;

/** Runs HDFS in one JVM with Hadoop's own MiniDFSCluster. Usage: RealHdfs DIRECTORY RPC_PORT HTTP_PORT KEY=VALUE... */
final class RealHdfs {
  private RealHdfs() {}

  public static void main(String[] arguments) throws Exception {
    Configuration conf = new HdfsConfiguration();
    conf.setInt("dfs.namenode.fs-limits.min-block-size", 0);
    // Heartbeats start the recovery of blocks, which truncate waits for.
    conf.setInt("dfs.heartbeat.interval", 1);
    for (int index = 3; index < arguments.length; index++) {
      String[] setting = arguments[index].split("=", 2);
      conf.set(setting[0], setting[1]);
    }
    new MiniDFSCluster.Builder(conf, new File(arguments[0]))
        .nameNodePort(Integer.parseInt(arguments[1]))
        .nameNodeHttpPort(Integer.parseInt(arguments[2]))
        .numDataNodes(conf.getInt("datanodes", 3))
        .build()
        .waitActive();
    System.out.println("HDFS is up");
    Thread.currentThread().join();
  }
}
