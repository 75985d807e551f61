import java.io.FileOutputStream;
import java.io.IOException;
import java.io.PrintStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import org.apache.commons.lang3.reflect.FieldUtils;
import org.apache.hadoop.hdfs.DFSClientFaultInjector;
import org.apache.hadoop.hdfs.MiniDFSCluster;
import org.apache.hadoop.ipc.Client;
import org.apache.hadoop.security.UserGroupInformation;
import org.apache.hadoop.util.ExitUtil;
import org.apache.log4j.LogManager;
import org.apache.log4j.PropertyConfigurator;
import org.junit.Ignore;
import org.junit.runner.Description;
import org.junit.runner.JUnitCore;
import org.junit.runner.Request;
import org.junit.runner.manipulation.Filter;
import org.junit.runner.notification.Failure;
import org.junit.runner.notification.RunListener;

/**
 * Runs JUnit classes in one JVM. Usage: RunSuites LOGS EXCLUDED_TSV TIMEOUT_SECONDS CLASS[#METHOD]...
 *
 * <p>Appends a line for each test to LOGS/results.tsv: name, `pass`, `fail` or `skip`, seconds and reason. A class that
 * fails outside its tests gets a line too. A test that times out cannot be stopped, so the JVM ends with status 3, and
 * the same command continues with the tests that have no result yet.
 */
final class RunSuites extends RunListener {
  private static final String PACKAGE = "org.apache.hadoop.";
  private static final int TIMED_OUT = 3;
  private static final PrintStream CONSOLE = System.err;

  private final ScheduledExecutorService timer = Executors.newSingleThreadScheduledExecutor();
  private final Path logs;
  private final PrintStream results;
  private final Set<String> excluded;
  private final Set<String> finished;
  private final int timeoutSeconds;
  private Future<?> timeout;
  private PrintStream log;
  private UserGroupInformation login;
  private String suite;
  private String outcome;
  private String reason;
  private long started;

  private RunSuites(Path logs, Path excluded, int timeoutSeconds) throws IOException {
    this.logs = logs;
    this.excluded = names(excluded);
    this.timeoutSeconds = timeoutSeconds;
    results = append("results.tsv");
    finished = names(logs.resolve("results.tsv"));
  }

  public static void main(String[] arguments) {
    try {
      ExitUtil.disableSystemExit();
      RunSuites runner = new RunSuites(Path.of(arguments[0]), Path.of(arguments[1]), Integer.parseInt(arguments[2]));
      Map<String, Set<String>> suites = new LinkedHashMap<>();
      for (String name : List.of(arguments).subList(3, arguments.length)) {
        suites.computeIfAbsent(name.split("#")[0], suite -> new HashSet<>()).add(name);
      }
      for (var suite : suites.entrySet()) {
        runner.run(suite.getKey(), suite.getValue());
      }
      // A test may call System.exit(0), so the status alone proves nothing.
      Files.createFile(runner.logs.resolve("finished"));
      Runtime.getRuntime().halt(0);
    } catch (Throwable error) {
      error.printStackTrace(CONSOLE);
      Runtime.getRuntime().halt(1);
    }
  }

  private void run(String suite, Set<String> selected) throws Exception {
    if (finished.contains(suite)) {
      return;
    }
    this.suite = suite;
    log = append(suite + ".log");
    begin(suite);
    // Undo what earlier classes did to the JVM.
    System.setOut(log);
    System.setErr(log);
    LogManager.resetConfiguration();
    PropertyConfigurator.configure(ClassLoader.getSystemResource("log4j.properties"));
    UserGroupInformation.reset();
    DFSClientFaultInjector.set(new DFSClientFaultInjector());

    Filter filter = new Filter() {
      @Override
      public boolean shouldRun(Description test) {
        if (test.isSuite()) {
          return test.getChildren().stream().anyMatch(this::shouldRun);
        }
        String name = name(test);
        boolean named = selected.contains(name) || selected.contains(name.split("\\[")[0]);
        return test.getAnnotation(Ignore.class) == null && !finished.contains(name)
            && (named || selected.contains(suite) && !excluded.contains(name));
      }

      @Override
      public String describe() {
        return selected.toString();
      }
    };
    Request request = Request.aClass(Class.forName(PACKAGE + suite, false, getClass().getClassLoader()));
    if (filter.shouldRun(request.getRunner().getDescription())) {
      JUnitCore junit = new JUnitCore();
      junit.addListener(this);
      var result = junit.run(request.filterWith(filter));
      CONSOLE.printf("%s: %d tests in %d s%n", suite, result.getRunCount(), result.getRunTime() / 1000);
    }
  }

  /** Starts the clock for a test, or for what a class does between its tests. */
  private synchronized void begin(String name) {
    if (timeout != null) {
      timeout.cancel(false);
    }
    timeout = timer.schedule(() -> timeOut(name), timeoutSeconds, TimeUnit.SECONDS);
    started = System.nanoTime();
    outcome = "pass";
    reason = "";
  }

  private synchronized void timeOut(String name) {
    log.println("TIMED OUT " + name);
    Thread.getAllStackTraces().forEach((thread, frames) -> {
      log.println(thread);
      List.of(frames).forEach(frame -> log.println("\tat " + frame));
    });
    record(name, "fail", "timed out");
    Runtime.getRuntime().halt(TIMED_OUT);
  }

  @Override
  public void testStarted(Description test) throws IOException {
    login = UserGroupInformation.getLoginUser();
    log.println("STARTED " + name(test));
    begin(name(test));
  }

  @Override
  public void testAssumptionFailure(Failure failure) {
    outcome = "skip";
    reason = summary(failure);
  }

  @Override
  public void testFailure(Failure failure) {
    log.println("FAILED " + name(failure.getDescription()) + "\n" + failure.getTrace());
    if (failure.getDescription().getMethodName() == null) {
      record(suite, "fail", summary(failure));
    } else if (!outcome.equals("fail")) {
      outcome = "fail";
      reason = summary(failure);
    }
  }

  @Override
  public void testFinished(Description test) throws IllegalAccessException, IOException {
    boolean failed = outcome.equals("fail");
    record(name(test), outcome, reason);
    begin(suite);
    UserGroupInformation.setLoginUser(login);
    // A call that fails before it is sent leaves its ID behind, and every later call of the thread would fail.
    ((ThreadLocal<?>) FieldUtils.readStaticField(Client.class, "callId", true)).remove();
    if (failed) {
      MiniDFSCluster.unblock();
    }
  }

  private synchronized void record(String name, String outcome, String reason) {
    results.printf("%s\t%s\t%.1f\t%.300s%n", name, outcome, (System.nanoTime() - started) / 1e9, reason);
  }

  private String name(Description test) {
    return test.getMethodName() == null ? suite : suite + "#" + test.getMethodName();
  }

  private static String summary(Failure failure) {
    return failure.getException().toString().replaceAll("[\\s\\p{Cc}]+", " ").replaceAll("\\b(org|java)\\.[a-z.]+", "");
  }

  private PrintStream append(String file) throws IOException {
    return new PrintStream(new FileOutputStream(logs.resolve(file).toFile(), true), true);
  }

  private static Set<String> names(Path table) throws IOException {
    return new HashSet<>(Files.readAllLines(table).stream().map(line -> line.split("\t")[0]).toList());
  }
}
