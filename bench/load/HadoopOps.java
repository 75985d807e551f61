// HadoopOps URL SOURCE: runs operations through Hadoop's FileSystem client. SOURCE is the local file to upload.
//
// Reads lines of the form "OPERATION COUNT THREADS", and answers each with the seconds that it took.
// Any error ends the program with status 1 and no figure.

import java.io.BufferedReader;
import java.io.File;
import java.io.FileInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.io.OutputStream;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;

public final class HadoopOps {
  private static final int PAGE = 4096;
  private static final Path LARGE = new Path("/java/large");
  private static final Path SMALL = new Path("/java/small");

  private interface Step {
    void run(int index) throws IOException;
  }

  private final FileSystem fs;
  private final File source;
  /** How many small files "create" made. */
  private int files;

  private HadoopOps(FileSystem fs, File source) {
    this.fs = fs;
    this.source = source;
  }

  public static void main(String[] arguments) throws IOException, InterruptedException {
    Thread.setDefaultUncaughtExceptionHandler((thread, error) -> exit(error));
    FileSystem fs = FileSystem.get(URI.create(arguments[0]), new Configuration());
    HadoopOps ops = new HadoopOps(fs, new File(arguments[1]));
    BufferedReader requests = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    for (String line = requests.readLine(); line != null; line = requests.readLine()) {
      String[] words = line.split(" ");
      System.out.println(ops.seconds(words[0], Integer.parseInt(words[1]), Integer.parseInt(words[2])));
    }
  }

  private double seconds(String operation, int count, int threads) throws InterruptedException {
    if (operation.equals("create")) {
      files = count;
    }
    List<Thread> workers = new ArrayList<>();
    long start = System.nanoTime();
    for (int id = 0; id < threads; id++) {
      int first = id;
      Thread worker = new Thread(() -> work(operation, first, count, threads));
      worker.start();
      workers.add(worker);
    }
    for (Thread worker : workers) {
      worker.join();
    }
    return (System.nanoTime() - start) / 1e9;
  }

  private void work(String operation, int first, int count, int stride) {
    // Random reads and logs keep one stream per thread.
    try (FSDataInputStream large = operation.matches("pread|seek") ? fs.open(LARGE) : null;
        FSDataOutputStream log = operation.matches("hflush|hsync") ? fs.create(path(operation, first)) : null) {
      Step step = step(operation, large, log);
      for (int index = first; index < count; index += stride) {
        step.run(index);
      }
    } catch (IOException error) {
      exit(error);
    }
  }

  private Step step(String operation, FSDataInputStream large, FSDataOutputStream log) {
    long pages = source.length() / PAGE;
    return switch (operation) {
      case "warm-up" -> index -> warmUp(path("warm-up", index));
      case "write" -> index -> write();
      case "hflush" -> index -> withRecord(log).hflush();
      case "hsync" -> index -> withRecord(log).hsync();
      case "scan" -> index -> scan();
      case "pread" -> index -> large.readFully(ThreadLocalRandom.current().nextLong(pages) * PAGE, new byte[PAGE]);
      case "seek" -> index -> seekAndRead(large, ThreadLocalRandom.current().nextLong(pages) * PAGE);
      case "list" -> index -> check(fs.listStatus(SMALL).length == files, operation);
      case "list-located" -> index -> listLocated();
      case "create" -> index -> create(path("small", index));
      case "read" -> index -> read(path("small", index));
      case "stat" -> index -> check(fs.getFileStatus(path("small", index % files)).getLen() == PAGE, operation);
      case "mkdir" -> index -> check(fs.mkdirs(path("names", index)), operation);
      case "rename" -> index -> check(fs.rename(path("names", index), path("names", index).suffix("r")), operation);
      case "retire-names" -> index ->
          check(fs.rename(new Path("/java/names"), new Path("/java/names-" + System.nanoTime())), operation);
      default -> throw new IllegalArgumentException("no such operation: " + operation);
    };
  }

  private static FSDataOutputStream withRecord(FSDataOutputStream log) throws IOException {
    log.write(new byte[200]);
    return log;
  }

  private static void seekAndRead(FSDataInputStream input, long offset) throws IOException {
    input.seek(offset);
    input.readFully(new byte[PAGE]);
  }

  private void listLocated() throws IOException {
    int count = 0;
    for (var entries = fs.listLocatedStatus(SMALL); entries.hasNext(); count++) {
      check(entries.next().getBlockLocations()[0].getHosts().length > 0, "list-located");
    }
    check(count == files, "list-located");
  }

  private static Path path(String directory, int index) {
    return new Path("/java/" + directory + "/" + index);
  }

  /** Loads and compiles the client's code for writing and reading. */
  private void warmUp(Path path) throws IOException {
    create(path);
    read(path);
  }

  private void create(Path path) throws IOException {
    try (OutputStream output = fs.create(path, false)) {
      output.write(new byte[PAGE]);
    }
  }

  private void read(Path path) throws IOException {
    try (FSDataInputStream input = fs.open(path)) {
      input.readFully(new byte[PAGE]);
    }
  }

  private void write() throws IOException {
    try (InputStream input = new FileInputStream(source);
        OutputStream output = fs.create(LARGE)) {
      copy(input, output);
    }
  }

  private void scan() throws IOException {
    try (InputStream input = fs.open(LARGE)) {
      check(copy(input, OutputStream.nullOutputStream()) == source.length(), "scan");
    }
  }

  private static long copy(InputStream input, OutputStream output) throws IOException {
    byte[] buffer = new byte[1 << 20];
    long total = 0;
    for (int length = input.read(buffer); length >= 0; length = input.read(buffer)) {
      output.write(buffer, 0, length);
      total += length;
    }
    return total;
  }

  private static void check(boolean ok, String operation) throws IOException {
    if (!ok) {
      throw new IOException(operation + " gave a wrong result");
    }
  }

  private static void exit(Throwable error) {
    error.printStackTrace();
    Runtime.getRuntime().halt(1);
  }
}
