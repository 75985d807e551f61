"""The list of workloads. To add a row to the results, add a `Workload` to a section here.

A section starts in an empty directory and runs its workloads in order. inputs.py fills $INPUTS.

A timed script that changes a mount must end with `sync .`, which is an fsync of the directory. It waits for
Cairn's write-behind on the whole mount. Plain `sync` and `sync -f` do not reach a FUSE file system.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from probes import (
    Probe,
    after_listing,
    creates_from_mounts,
    fsops,
    java,
    java_stream,
    s3,
    s3_stream,
    seconds,
    throughput,
    throughput_and_cpu,
    visibility,
    wrk,
)
from settings import Settings


@dataclass(frozen=True)
class Workload:
    title: str
    """Unique in its section. An empty title marks a warm-up, whose result is not recorded."""
    probe: Probe
    before: str = ""
    """An untimed script that prepares the workload."""
    after: str = ""
    """An untimed script that verifies it."""
    cold: bool = False
    """Remount and drop the page cache first."""
    required: bool = False
    """If it fails, the rest of the section is skipped: it would measure incomplete data."""
    memory_mib: int = 0
    """By how much the page cache will grow: see `host.touch_memory`."""
    not_on: tuple[str, ...] = ()
    """Systems to which it does not apply."""


class Sizes:
    """The amount of work. At full scale, all systems together take about 40 minutes on two CPUs."""

    def __init__(self, settings: Settings) -> None:
        self.scaled = settings.scaled
        self.stream_mib = settings.scaled(1024, least=8)
        self.stream = "1 GiB" if self.stream_mib == 1024 else f"{self.stream_mib} MiB"
        self.files = settings.scaled(3000, least=8)
        self.tree_files = settings.scaled(3000, least=8)
        self.batch_tree_files = settings.scaled(1000, least=8)
        self.dataset_files = settings.scaled(5000, least=8)
        self.seconds = settings.scaled(4)


Section = Callable[[Sizes], Iterator[Workload]]
Work = dict[str, list[Workload]]
"""The workloads to run, by section."""


def stream(sizes: Sizes) -> Iterator[Workload]:
    mib = sizes.stream_mib
    write = 'dd if="$INPUTS/stream" of=file bs=1M conv=fsync status=none'
    read = "dd if=file of=/dev/null bs=1M status=none"
    verify = 'cmp "$INPUTS/stream" file'
    yield Workload(
        f"Write {sizes.stream}, fsync", throughput_and_cpu(write, mib), required=True, memory_mib=5 * mib
    )
    yield Workload(
        f"Read {sizes.stream}, cold",
        throughput_and_cpu(read, mib),
        after=verify,
        cold=True,
        required=True,
        memory_mib=3 * mib,
    )
    yield Workload(f"Read {sizes.stream}, warm", throughput(read, mib))


def small(sizes: Sizes) -> Iterator[Workload]:
    for threads, who in ((1, "1 thread"), (8, "8 threads")):
        path, synced = f"files-{threads}", f"synced-{threads}"
        create, stat, read, unlink = (
            fsops(operation, path, threads, sizes.files) for operation in ("create", "stat", "read", "unlink")
        )
        yield Workload(
            f"Create {sizes.files:,} files of 4 KiB, {who}", create, f"mkdir {path}", required=True
        )
        yield Workload(f"Stat them, cold, {who}", stat, cold=True, required=True)
        yield Workload(f"Stat them, warm, {who}", stat)
        yield Workload(f"Read them, cold, {who}", read, cold=True, required=True)
        yield Workload(f"Read them, warm, {who}", read)
        yield Workload(f"Unlink them, cold, {who}", unlink, cold=True)
        count = sizes.scaled(1000, least=8)
        yield Workload(
            f"Create and fsync {count:,} files of 4 KiB, {who}",
            fsops("create-fsync", synced, threads, count),
            before=f"mkdir {synced}",
        )


def ordinary(sizes: Sizes) -> Iterator[Workload]:
    count, crowd = sizes.files, sizes.scaled(25_000)

    def create(directory: str) -> Probe:
        return fsops("create", directory, 1, count)

    yield Workload(
        f"Create {count:,} files of 4 KiB in a new directory", create("new"), "mkdir new", required=True
    )
    yield Workload("Overwrite them", fsops("overwrite", "new", 1, count))
    yield Workload("Overwrite them, cold", fsops("overwrite", "new", 1, count), cold=True)
    yield Workload(
        "Create them with an extended attribute",
        fsops("create-xattr", "labelled", 1, count),
        "mkdir labelled",
    )
    yield Workload(
        "Create them below a default ACL", create("team"), "mkdir team; setfacl -d -m g:4321:rwx team"
    )
    yield Workload(
        "Create them after another mount's listing",
        after_listing("listed", create("listed")),
        "mkdir listed; touch listed/first",
        not_on=("local",),
    )
    fill = f"mkdir large; cd large; seq -f old%g {crowd} | xargs touch; sync ."
    yield Workload(f"Create them among {crowd:,} names, cold", create("large"), fill, cold=True)


def commands(sizes: Sizes) -> Iterator[Workload]:
    """Cairn's own commands, which run beside the mount."""
    fill = 'dfs put "$INPUTS/tree" /walked; dfs put "$INPUTS/tree" /searched; dfs mkdir /moved'
    title = f"`dfs find` in a tree of {sizes.tree_files:,} files"
    yield Workload(title, seconds("dfs find /walked"), fill, required=True)
    for title, script in {
        "`dfs du`": "dfs du /walked",
        "`dfs ls -R`": "dfs ls -R /walked",
        "`dfs touch` with a pattern": "dfs touch '/walked/*/*'",
        "`dfs mv` with a pattern": "dfs mv '/walked/*/*' /moved",
        "`dfs rm` with a pattern": "dfs rm '/moved/*'",
        "`dfs find -delete`": "dfs find /searched -type f -delete",
    }.items():
        yield Workload(title, seconds(script))


def readers(sizes: Sizes) -> Iterator[Workload]:
    fill = """dfs put "$INPUTS/tree" /readers/tree
        dfs snapshot allow /readers/tree; dfs snapshot create /readers/tree s"""
    copy = 'cp -a tree "$INPUTS/copy"'
    verify = 'diff -r "$INPUTS"/{tree,copy}; rm -r "$INPUTS/copy"'
    title = f"`cp -a` of {sizes.tree_files:,} files to a local disk, cold"
    yield Workload(title, seconds(copy), fill, verify, cold=True, required=True)
    # Status 1 means that grep read everything and found nothing.
    grep = seconds("grep -rl needle tree/.snapshot/s || [ $? = 1 ]")
    yield Workload("`grep -r` in a snapshot of them, cold", grep, cold=True)


def names(sizes: Sizes) -> Iterator[Workload]:
    count = sizes.files
    yield Workload(f"Make {count:,} directories, 8 threads", fsops("mkdir", ".", 8, count), required=True)
    yield Workload("Rename them, 8 threads", fsops("rename", ".", 8, count), required=True)
    yield Workload("Remove them, 8 threads", fsops("rmdir", ".", 8, count))


def random(sizes: Sizes) -> Iterator[Workload]:
    duration = sizes.seconds * 1000
    yield Workload(
        f"Random 4 KiB reads of {sizes.stream}, cold, 16 threads",
        fsops("pread", "large", 16, duration),
        before='dd if="$INPUTS/stream" of=large bs=1M conv=fsync status=none',
        cold=True,
    )
    fill = f'dd if="$INPUTS/stream" bs=1M count={sizes.scaled(8)} conv=fsync status=none'
    title = "Random 4 KiB writes with fsync"
    yield Workload(f"{title}, 1 thread", fsops("pwrite", "one", 1, duration), before=f"{fill} of=one")
    yield Workload(
        f"{title}, 16 threads, one file", fsops("pwrite", "shared", 16, duration), before=f"{fill} of=shared"
    )
    yield Workload(
        f"{title}, 16 threads, a file each",
        fsops("pwrite-own", "own", 16, duration),
        before=f"for thread in {{0..15}}; do {fill} of=own.$thread; done",
    )


def records(sizes: Sizes) -> Iterator[Workload]:
    lines, commits = sizes.scaled(2000), sizes.scaled(200)
    yield Workload(
        f"Append {lines:,} lines with `O_APPEND`",
        seconds(f'for ((i = 0; i < {lines}; i++)); do echo "line $i"; done >>log; sync .'),
        after=f'[ "$(wc -l <log)" = {lines} ]',
    )
    yield Workload("Extend a file by 8 KiB and `fstat` it", fsops("extend", "table", 1, sizes.scaled(4096)))
    statements = f'echo "create table t(a);"; seq -f "insert into t values(%g);" {commits}'
    yield Workload(
        f"SQLite, {commits} commits",
        seconds(f"{{ {statements}; }} | sqlite3 -bail db; sync ."),
        after=f'[ "$(sqlite3 db "select count(*) from t")" = {commits} ]',
    )


def tree(sizes: Sizes) -> Iterator[Workload]:
    # Status 1 means that grep read everything and found nothing.
    grep = seconds("grep -rl needle tree || [ $? = 1 ]")
    yield Workload(
        f"`tar x` of {sizes.tree_files:,} files",
        seconds('tar xf "$INPUTS/tree.tar"; sync .'),
        required=True,
        memory_mib=sizes.stream_mib,
    )
    yield Workload(
        "`git clone` of the same tree",
        seconds('git clone --quiet --no-hardlinks "$INPUTS/tree.git" clone; sync .'),
        required=True,
    )
    yield Workload(
        "`git status`, cold", seconds('changes=$(git -C clone status -s); [ -z "$changes" ]'), cold=True
    )
    yield Workload("`grep -r`, cold", grep, cold=True, required=True)
    yield Workload("`grep -r`, warm", grep)
    yield Workload("`cp -r` within the mount", seconds("cp -r tree copy; sync ."), required=True)
    yield Workload("`rm -r` of that copy", seconds("rm -r copy; sync ."))
    yield Workload("`chmod -R`, cold", seconds("chmod -R g+w tree; sync ."), cold=True)
    yield Workload("`rm -r`, cold", seconds("rm -r tree; sync ."), cold=True)


def dataset(sizes: Sizes) -> Iterator[Workload]:
    read = seconds('xargs -P 4 -n 250 cat <"$INPUTS/dataset.order" >/dev/null')
    yield Workload(
        f"Read {sizes.dataset_files:,} files of 100 KiB shuffled, 4 processes, cold",
        read,
        before='mkdir dataset; printf "%s\\0" "$INPUTS"/dataset/* | xargs -0 -P 8 -n 1 cp -r -t dataset',
        cold=True,
        required=True,
        memory_mib=2 * sizes.stream_mib,
    )
    yield Workload("The same, warm", read)
    yield Workload("`ls -lR`, cold", seconds("ls -lR dataset >/dev/null"), cold=True)


def sharing(sizes: Sizes) -> Iterator[Workload]:
    each = sizes.scaled(250)
    yield Workload(
        f"Create {8 * each:,} files of 4 KiB in one directory, 8 mounts",
        creates_from_mounts(8, each),
        not_on=("local",),
    )


def coherence(sizes: Sizes) -> Iterator[Workload]:
    probe = visibility(rounds=sizes.scaled(300), duration=sizes.scaled(10))
    yield Workload("Delay until a second mount sees a change", probe, not_on=("local",))


def disks(sizes: Sizes) -> Iterator[Workload]:
    mib = sizes.scaled(24, least=5)
    write = f'seq 0 15 | xargs -P 16 -I @ dd if="$INPUTS/stream" of=file.@ bs=1M count={mib} conv=fsync'
    yield Workload(
        f"Write 16 files of {mib} MiB at once, fsync",
        throughput(write, 16 * mib),
        required=True,
        memory_mib=48 * mib,
    )
    read = fsops("pread-own", "file", 16, sizes.seconds * 1000)
    yield Workload("Random 4 KiB reads of them, cold, 16 threads", read, cold=True)


def java_streams(sizes: Sizes) -> Iterator[Workload]:
    yield Workload("", java("warm-up", sizes.scaled(200, least=8), 8), required=True)
    yield from (it for it in java_client(sizes) if sizes.stream in it.title)


def java_names(sizes: Sizes) -> Iterator[Workload]:
    count = sizes.scaled(6000, least=8)
    probes = {
        "Stat files, 8 threads": java("stat", 4 * count, 8),
        f"Make {count:,} directories, 8 threads": java("mkdir", count, 8),
        "Rename them, 8 threads": java("rename", count, 8),
    }
    # An untimed round lets the JVMs of the client and of HDFS compile these calls.
    for probe in (
        java("create", sizes.scaled(200, least=8), 8),
        *probes.values(),
        java("retire-names", 1, 1),
    ):
        yield Workload("", probe, required=True)
    for title, probe in probes.items():
        yield Workload(title, probe, required=True)


def java_daily(sizes: Sizes) -> Iterator[Workload]:
    """The calls of HBase, Parquet and Spark, on one thread."""
    files, count = sizes.scaled(500, least=8), sizes.scaled(3000)
    probes = {
        "Write a record and `hflush`": java("hflush", count, 1),
        "Write a record and `hsync`": java("hsync", count, 1),
        "Seek and read 4 KiB": java("seek", count, 1),
        f"List {files:,} files": java("list", sizes.scaled(1000), 1),
        "List them with locations": java("list-located", sizes.scaled(200), 1),
    }
    # The untimed round also lets the JVMs compile these calls.
    for probe in (java("write", 1, 1), java("create", files, 8), *probes.values()):
        yield Workload("", probe, required=True)
    for title, probe in probes.items():
        yield Workload(title, probe)


def java_client(sizes: Sizes) -> Iterator[Workload]:
    mib, files = sizes.stream_mib, sizes.scaled(2000, least=8)
    yield Workload("", java("warm-up", sizes.scaled(1000, least=8), 8), required=True)
    yield Workload(f"Write {sizes.stream}", java_stream("write", mib), required=True, memory_mib=4 * mib)
    yield Workload(f"Read {sizes.stream}, cold", java_stream("scan", mib), cold=True, memory_mib=2 * mib)
    yield Workload("Random 4 KiB reads, 8 threads", java("pread", sizes.scaled(2400, least=8), 8))
    yield Workload(f"Create {files:,} files of 4 KiB, 8 threads", java("create", files, 8), required=True)
    yield Workload("Read them, 8 threads", java("read", files, 8))
    yield Workload("Stat them, 8 threads", java("stat", 10 * files, 8))
    yield Workload(
        f"Make {sizes.files:,} directories, 8 threads", java("mkdir", sizes.files, 8), required=True
    )
    yield Workload("Rename them, 8 threads", java("rename", sizes.files, 8))


def cli(sizes: Sizes) -> Iterator[Workload]:
    mib = sizes.stream_mib
    yield Workload("`-ls /`", seconds("fs -ls /"), before="fs -ls /")
    yield Workload(
        f"`-put` of {sizes.stream}",
        throughput('fs -put "$INPUTS/stream" /cli-stream', mib),
        required=True,
        memory_mib=4 * mib,
    )
    yield Workload(
        f"`-cat` of {sizes.stream}, cold",
        throughput("fs -cat /cli-stream >/dev/null", mib),
        after='fs -cat /cli-stream | cmp - "$INPUTS/stream"',
        cold=True,
        memory_mib=2 * mib,
    )
    yield Workload(
        f"`-put` of {sizes.batch_tree_files:,} files",
        seconds('fs -put "$INPUTS/batch-tree" /cli-tree'),
        required=True,
    )
    yield Workload(
        "`-get` of them", seconds("fs -get /cli-tree tree"), after='diff -r "$INPUTS/batch-tree" tree'
    )


def http(sizes: Sizes) -> Iterator[Workload]:
    mib = sizes.stream_mib
    url = "$WEBHDFS/http-stream?$WEBHDFS_USER&op="
    curl = "curl --silent --show-error --fail --location"
    yield Workload(
        f"Upload {sizes.stream}",
        throughput(f'{curl} --upload-file "$INPUTS/stream" "{url}CREATE"', mib),
        required=True,
        memory_mib=4 * mib,
    )
    yield Workload(
        f"Download {sizes.stream}, cold",
        throughput(f'{curl} --output /dev/null "{url}OPEN"', mib),
        after=f'{curl} "{url}OPEN" | cmp - "$INPUTS/stream"',
        cold=True,
        memory_mib=2 * mib,
    )
    yield Workload("`GETFILESTATUS`, 32 connections", wrk(f"{url}GETFILESTATUS", 32, sizes.seconds))


def objects(sizes: Sizes) -> Iterator[Workload]:
    count, mib = sizes.scaled(20_000, least=64), sizes.stream_mib
    title = f"PUT {count:,} objects of 4 KiB, 32 connections"
    yield Workload(title, s3(f"put small 0 {count} 4096", "ops/s"), required=True)
    yield Workload("GET them, 32 connections", s3(f"get small 0 {count} 4096", "ops/s"))
    upload = s3_stream('upload stream "$INPUTS/stream"', mib)
    yield Workload(f"PUT {sizes.stream}", upload, required=True, memory_mib=4 * mib)
    verify = 's3 verify {} "$INPUTS/stream"'.format
    download = s3_stream("download stream", mib)
    yield Workload(
        f"GET {sizes.stream}, cold", download, after=verify("stream"), cold=True, memory_mib=2 * mib
    )
    yield Workload(f"Copy {sizes.stream}", s3("copy stream copy", "s"), after=verify("copy"))


def listing(sizes: Sizes) -> Iterator[Workload]:
    # Each step has its own timeout.
    step = sizes.scaled(20_000, least=64)
    for first in range(0, 5 * step, step):
        yield Workload("", s3(f"put keys {first} {step} 0", "ops/s"), required=True)
    yield Workload(f"List {5 * step:,} keys", s3(f"list keys {5 * step}", "s"))
    total = 50 * step
    for first in range(5 * step, total, step):
        yield Workload("", s3(f"put keys {first} {step} 0", "ops/s"), required=True, not_on=_S3_PEERS)
    for which, first in (("First", 0), ("Last", total - 1001)):
        yield Workload(f"{which} page of {total:,} keys", s3(f"page keys {first}", "ms"), not_on=_S3_PEERS)


def gateway(_: Sizes) -> Iterator[Workload]:
    memory = s3('streams "$INPUTS/stream" "$GATEWAY_PID_FILE"', "MiB")
    yield Workload("Memory above idle, 64 streams", memory, not_on=_S3_PEERS)


_S3_PEERS = ("seaweedfs", "garage")

SUITES: dict[str, dict[str, Section]] = {
    "mount": {
        "stream": stream,
        "small": small,
        "names": names,
        "random": random,
        "records": records,
        "tree": tree,
        "dataset": dataset,
        "sharing": sharing,
        "coherence": coherence,
    },
    "batch": {"java": java_client, "cli": cli, "http": http},
    # The memory of a gateway is measured first, while it is idle.
    "s3": {"gateway": gateway, "objects": objects, "listing": listing},
}
