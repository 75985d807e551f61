import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.EnumSet;
import java.util.List;
import java.util.Random;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.apache.hadoop.fs.BlockLocation;
import org.apache.hadoop.fs.CreateFlag;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.Options.ChecksumOpt;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.hdfs.DistributedFileSystem;
import org.apache.hadoop.util.DataChecksum;

/** Writes and reads across block boundaries. Usage: Blocks URL SCENARIO [ARGUMENT] */
final class Blocks {
  private static final int BLOCK = Checks.BLOCK;

  private final DistributedFileSystem fs;

  private Blocks(String url) throws IOException {
    fs = Checks.connect(url);
  }

  public static void main(String[] arguments) {
    Checks.exitAfter(() -> {
      Blocks blocks = new Blocks(arguments[0]);
      switch (arguments[1]) {
        case "write" -> {
          blocks.threeBlocks(2 * BLOCK + 12_345, DataChecksum.Type.CRC32C);
          blocks.threeBlocks(3 * BLOCK, DataChecksum.Type.CRC32);
          blocks.oddBlocks();
          blocks.append();
          blocks.concat();
        }
        case "flush" -> blocks.flushFromEightWriters(Integer.parseInt(arguments[2]));
        case "replace" -> blocks.replaceUnderReader();
        case "too-few-datanodes" -> blocks.tooFewDatanodes();
        default -> throw new IllegalArgumentException(arguments[1]);
      }
    });
  }

  private void threeBlocks(int length, DataChecksum.Type checksum) throws IOException {
    Path path = new Path("/blocks/" + checksum);
    byte[] bytes = Checks.content(length, length);
    try (FSDataOutputStream out = fs.create(path, FsPermission.getFileDefault(), EnumSet.of(CreateFlag.CREATE),
        4096, (short) 3, BLOCK, null, new ChecksumOpt(checksum, 512))) {
      out.write(bytes);
    }
    Checks.checkFile(fs, path, bytes);
    Checks.checkEqual((long) BLOCK, fs.getFileStatus(path).getBlockSize(), "block size");

    BlockLocation[] located = fs.getFileBlockLocations(path, 0, length);
    BlockLocation[] listed = fs.listLocatedStatus(path).next().getBlockLocations();
    for (BlockLocation[] blocks : List.of(located, listed)) {
      Checks.checkEqual(3, blocks.length, "blocks");
      for (int index = 0; index < 3; index++) {
        long offset = (long) index * BLOCK;
        Checks.checkEqual(offset, blocks[index].getOffset(), "offset of a block");
        Checks.checkEqual(Math.min(BLOCK, length - offset), blocks[index].getLength(), "length of a block");
        Checks.checkEqual(3, blocks[index].getNames().length, "locations of a block");
      }
    }

    try (FSDataInputStream in = fs.open(path)) {
      for (int offset : new int[] {2 * BLOCK, 1, BLOCK - 1, 511, length - 1000, 513, 0}) {
        byte[] expected = Arrays.copyOfRange(bytes, offset, offset + 1000);
        byte[] actual = new byte[1000];
        in.readFully(offset, actual);
        Checks.checkBytes(expected, actual, "positional read at " + offset);
        in.seek(offset);
        Checks.checkBytes(expected, in.readNBytes(1000), "read after a seek to " + offset);
      }
      in.seek(length);
      Checks.checkEqual(-1, in.read(), "read at the end");
    }
  }

  private void oddBlocks() throws IOException {
    Path path = new Path("/blocks/odd");
    byte[] bytes = Checks.content(5, 3_200_000);
    try (FSDataOutputStream out = fs.create(path, FsPermission.getFileDefault(), EnumSet.of(CreateFlag.CREATE),
        4096, (short) 3, 1_050_000, null, new ChecksumOpt(DataChecksum.Type.CRC32, 400))) {
      out.write(bytes);
    }
    Checks.checkFile(fs, path, bytes);
    Checks.checkEqual("MD5-of-2625MD5-of-400CRC32", fs.getFileChecksum(path).getAlgorithmName(), "checksum");
  }

  private void append() throws IOException {
    for (int size : new int[] {0, 1, 511, 513, BLOCK - 1, BLOCK}) {
      Path path = new Path("/append/" + size);
      byte[] expected = Checks.content(size, size);
      Checks.write(fs, path, expected);
      fs.append(path).close();
      for (EnumSet<CreateFlag> flags :
          List.of(EnumSet.of(CreateFlag.APPEND), EnumSet.of(CreateFlag.APPEND, CreateFlag.NEW_BLOCK))) {
        // The second append needs more than one block.
        byte[] more = Checks.content(expected.length + 1, flags.size() == 1 ? 700 : BLOCK + 3);
        try (FSDataOutputStream out = fs.append(path, flags, 4096, null)) {
          Checks.checkEqual((long) expected.length, out.getPos(), "position after append");
          out.write(more, 0, 100);
          out.hflush();
          out.write(more, 100, more.length - 100);
        }
        expected = Checks.join(expected, more);
        Checks.checkFile(fs, path, expected);
      }
    }
  }

  private void concat() throws IOException {
    Path target = new Path("/concat/target");
    Path[] sources = {new Path("/concat/small"), new Path("/concat/large")};
    byte[][] parts = {Checks.content(1, BLOCK + 1), Checks.content(2, 513), Checks.content(3, BLOCK + 77)};
    Checks.write(fs, target, parts[0]);
    Checks.write(fs, sources[0], parts[1]);
    Checks.write(fs, sources[1], parts[2]);
    fs.concat(target, sources);
    Checks.checkFile(fs, target, Checks.join(parts[0], Checks.join(parts[1], parts[2])));
    Checks.checkEqual(1, fs.listStatus(target.getParent()).length, "files after concat");
  }

  private void flushFromEightWriters(int flushes) throws Exception {
    List<Callable<Void>> writers = new ArrayList<>();
    for (int index = 0; index < 8; index++) {
      Path path = new Path("/logs/" + index);
      Random random = new Random(index);
      writers.add(() -> {
        ByteArrayOutputStream expected = new ByteArrayOutputStream();
        try (FSDataOutputStream out = fs.create(path)) {
          for (int flush = 0; flush < flushes; flush++) {
            byte[] record = Checks.content(random.nextLong(), 2 * random.nextInt(400) + 1);
            expected.write(record);
            out.write(record);
            out.hflush();
          }
        }
        Checks.checkFile(fs, path, expected.toByteArray());
        return null;
      });
    }
    for (Future<Void> writer : Executors.newFixedThreadPool(8).invokeAll(writers)) {
      writer.get();
    }
  }

  private void replaceUnderReader() throws Exception {
    byte[] old = Checks.content(1, 3 * BLOCK);
    byte[] replacement = Checks.content(2, 3 * BLOCK);
    Path path = new Path("/replaced");
    // The reader has either read nothing, or a part of the first block.
    for (int start : new int[] {0, 1000}) {
      Checks.write(fs, path, old);
      try (FSDataInputStream in = fs.open(path)) {
        ByteArrayOutputStream seen = new ByteArrayOutputStream();
        seen.write(in.readNBytes(start));
        Checks.write(fs, path, replacement);
        Checks.checkFile(fs, path, replacement);
        try {
          in.transferTo(seen);
        } catch (IOException allowed) {
          Checks.checkBytes(Arrays.copyOf(old, seen.size()), seen.toByteArray(), "before " + allowed);
          continue;
        }
        Checks.checkBytes(old, seen.toByteArray(), "a replaced file");
      }
    }
  }

  private void tooFewDatanodes() throws Exception {
    Path path = new Path("/file");
    byte[] bytes = Checks.content(1, 1000);
    Checks.write(fs, path, bytes);
    Checks.checkEqual((short) 3, fs.getFileStatus(path).getReplication(), "replication");
    Checks.checkFile(fs, path, bytes);
  }
}
