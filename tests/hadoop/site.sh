# shellcheck shell=bash
# Sourced by the tests in this directory: isolates a test, and starts clusters and Java programs for it.
#
#   DFS=PROGRAM      the dfs to test; the debug build by default
#   LOGS=DIRECTORY   keeps the logs there, also after a success
#   LOG=LEVEL        Hadoop's log level; WARN by default
self=$(readlink -f "$0")
here=$(dirname "$self")
script=$(basename "$self")
if [ -n "${DFS:-}" ]; then DFS=$(readlink -f "$DFS"); fi
if [ -n "${LOGS:-}" ]; then LOGS=$(readlink -m "$LOGS"); fi
cd "$here/../.." || exit
# shellcheck source=scripts/env.sh
. scripts/env.sh
# shellcheck source=scripts/tools.sh
. scripts/tools.sh
dfs=${DFS:-$CARGO_TARGET_DIR/debug/dfs}

fail() {
  say "FAILED: $*"
  exit 1
}

# isolate hadoop|hbase ARGUMENT...: runs the script again with those jars, in a scratch directory and in namespaces of
# its own. There all ports are free, only loopback is reachable, and no process outlives the script.
isolate() {
  if [ -n "${CAIRN_HADOOP_SCRATCH:-}" ]; then
    prepare_site "$1"
    return
  fi
  local unshare=(unshare --net --uts --pid --fork --kill-child --mount-proc)
  if ! "${unshare[@]}" true || ! has ip; then
    missing "namespaces, which need root and ip(8): tests/hadoop/$script is skipped"
    exit 0
  fi
  has "$1" || { missing "jars of $1: tests/hadoop/$script is skipped"; exit 0; }
  scratch=$(mktemp -d "${TMPDIR:-/var/tmp}/cairn-hadoop.XXXXXX")
  trap clean_up EXIT
  # The first process of a namespace ignores Ctrl-C unless it has a handler, which `timeout` does.
  CAIRN_HADOOP_SCRATCH=$scratch "${unshare[@]}" timeout --foreground --verbose 2h "$self" "${@:2}"
  exit
}

clean_up() {
  if [ $? != 0 ]; then LOGS=${LOGS:-$scratch.logs}; fi
  if [ -n "${LOGS:-}" ]; then
    mkdir -p "$LOGS"
    cp -r "$scratch/logs/." "$LOGS"
    if [ -d "$scratch/cairn/logs" ]; then cp -rT "$scratch/cairn/logs" "$LOGS/cairn"; fi
    say "the logs are in $LOGS"
  fi
  rm -rf "$scratch"
}

prepare_site() {
  scratch=$CAIRN_HADOOP_SCRATCH
  jars=$(scripts/tools "$1")
  unset "${!HADOOP_@}" "${!CAIRN_@}" XDG_CONFIG_HOME
  export HOME=$scratch LC_ALL=C.UTF-8 CLASSPATH="$scratch/conf:$jars/*" CAIRN_CLUSTER=127.0.0.1:9000
  ip link set lo up
  hostname localhost
  cd "$scratch" || exit
  mkdir -p logs tmp conf/webapps/{hdfs,datanode,static}
  printf 'log4j.%s\n' "rootLogger=${LOG:-WARN},console" appender.console=org.apache.log4j.ConsoleAppender \
    appender.console.{layout=org.apache.log4j.TTCCLayout,target=System.err} >conf/log4j.properties
  configure core-site
  configure hdfs-site
  # These programs are short, so the options favour a quick start.
  java=(java -Xmx2g -Djava.net.preferIPv4Stack=true -XX:-UsePerfData -XX:TieredStopAtLevel=1 -XX:+UseSerialGC
    -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote -D{java.io.tmpdir,hadoop.tmp.dir}"=$scratch/tmp"
    --add-opens=java.base/{java.{lang,lang.reflect,nio,io,net,util},sun.nio.ch,jdk.internal.misc}"=ALL-UNNAMED")
}

# configure NAME KEY=VALUE...: writes Hadoop's NAME.xml.
configure() {
  local pair
  {
    echo '<configuration>'
    for pair in "${@:2}"; do echo "<property><name>${pair%%=*}</name><value>${pair#*=}</value></property>"; done
    echo '</configuration>'
  } >"conf/$1.xml"
}

compile() {
  javac -J-XX:TieredStopAtLevel=1 -J-XX:+UseSerialGC -nowarn -proc:none -sourcepath "$here/../tests/e2e/hdfs/java" \
    -d conf "${@/#/$here/java/}"
}

# serve NAME COMMAND...: starts a process in the background. Its ID is ${pids[NAME]}, and its log is logs/NAME.log.
declare -A pids
serve() {
  "${@:2}" >>"logs/$1.log" 2>&1 &
  pids[$1]=$!
}

# await NAME COMMAND...: waits until the command succeeds. Fails if the process NAME ends first.
await() {
  local deadline=$((SECONDS + 600))
  until "${@:2}"; do
    if [ ! -d "/proc/${pids[$1]}" ] || [ $SECONDS -gt $deadline ]; then
      tail -n 30 "logs/$1.log" >&2
      fail "$1 ended or timed out before: ${*:2}"
    fi
    sleep 0.5
  done
}

listens() { [ -n "$(ss -Hltn "sport = $1")" ]; }

# step NAME CLASS ARGUMENT...: runs a Java program, which must succeed.
step() {
  timeout --foreground --verbose 900 "${java[@]}" "${@:2}" 2>"logs/$1.log" ||
    { tail -n 40 "logs/$1.log" >&2; fail "$1"; }
}

# start_cairn ARGUMENT...: three datanodes, with hdfs:// on port 8020 and HTTP on 9870.
start_cairn() {
  serve up "$dfs" up --dir "$scratch/cairn" "$@"
  await up grep -qs 'Cairn is up' logs/up.log
}

# Three namenodes with default settings, which clients reach as hdfs://cairn with the configuration that users get.
start_cairn_nameservice() {
  start_cairn --processes --namenodes 3
  rm conf/{core,hdfs}-site.xml
  "$dfs" hadoop-config conf >logs/hadoop-config.log
}

# start_hdfs RPC_PORT HTTP_PORT KEY=VALUE...: a real HDFS with these settings, and by default datanodes=3.
start_hdfs() {
  compile RealHdfs.java
  mkdir hdfs
  cp -r conf/{RealHdfs.class,log4j.properties,webapps} hdfs
  serve hdfs "${java[@]}" -cp "hdfs:$jars/*" RealHdfs "$scratch/hdfs/data" "$@"
  await hdfs grep -qs 'HDFS is up' logs/hdfs.log
}
