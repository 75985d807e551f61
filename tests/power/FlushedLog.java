// Appends numbered records with hflush, and prints how many an hsync has confirmed.

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.Path;

public final class FlushedLog {
  public static void main(String[] arguments) throws IOException, InterruptedException {
    // Hadoop logs to the standard output.
    var confirmations = System.out;
    System.setOut(System.err);
    Path path = new Path(arguments[0]);
    FSDataOutputStream output = path.getFileSystem(new Configuration()).create(path);
    for (int number = 0; ; number++) {
      output.write(String.format("%04999d\n", number).getBytes(StandardCharsets.US_ASCII));
      output.hflush();
      if (number % 100 == 0) {
        output.hsync();
        confirmations.println(number + 1);
      }
      Thread.sleep(20);
    }
  }
}
