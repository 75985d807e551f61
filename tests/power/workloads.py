"""The programs of the drill. Each prints what was confirmed to it, and `check` gets those lines."""

import hashlib
import os
import sqlite3
from contextlib import closing
from pathlib import Path

from cairn_rig import eventually, run, start
from room import DFS, dfs, kill_trees

POSTGRES = Path(os.environ["POSTGRES"])


def loop(body):
    """Repeats a shell command with a rising $i, until it fails."""
    return ["bash", "-ec", f"for ((i = 0; ; i++)); do {body}; done"]


def assert_has(found, confirmed, what):
    assert not (missing := set(confirmed) - set(map(str, found))), f"{what} has lost {missing}"


class Sqlite:
    PROGRAM = """if 1:
        import sqlite3, sys, time
        db = sqlite3.connect(sys.argv[1], timeout=120)
        db.executescript(f"pragma journal_mode={sys.argv[2]}; pragma cache_size=2;"
                         "create table if not exists t(id integer primary key, v)")
        while True:
            with db:
                id = db.execute("insert into t(v) values(randomblob(3000))").lastrowid
                db.execute("update t set v = randomblob(3000) where id > ?", [id - 9])
                time.sleep(1.5 if id % 10 == 0 else 0.02)
            print(id, flush=True)
    """

    def __init__(self, room, mode):
        self.name, self.mode, self.path = f"sqlite-{mode}", mode, room.mount / f"{mode}.db"

    def command(self, _):
        return ["python3", "-c", self.PROGRAM, self.path, self.mode]

    def check(self, _, confirmed):
        # In WAL mode, SQLite waits only ten seconds for the locks of a dead machine.
        query = "import sqlite3, sys; sqlite3.connect(sys.argv[1], timeout=120).execute('select 1 from t')"
        eventually(lambda: "locking" not in run("python3", "-c", query, self.path, check=False).stderr)
        with closing(sqlite3.connect(self.path, timeout=120)) as db:
            assert db.execute("pragma integrity_check").fetchall() == [("ok",)]
            assert_has([row[0] for row in db.execute("select id from t")], confirmed, self.name)


class Postgres:
    name = "postgres"
    AS_USER = ("setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups")

    def __init__(self, room):
        os.environ.update(PGHOST="127.0.0.1", PGUSER="postgres")
        self.data, self.log = room.mount / "postgres", room.work / "postgres.log"
        run("install", "-d", "-m700", "-opostgres", self.data)
        run(*self.AS_USER, POSTGRES / "initdb", "--data-checksums", self.data, cwd="/")
        self.start()
        run(POSTGRES / "pgbench", "--initialize")
        self.query("create table confirmed(id serial); create extension amcheck")

    def start(self):
        command = [POSTGRES / "postgres", "-D", self.data, "--unix_socket_directories="]
        self.server = start(*self.AS_USER, *command, log=self.log, cwd="/")

        def is_ready():
            assert self.server.poll() is None, self.log.read_text()[-3000:]
            return run(POSTGRES / "pg_isready", check=False).returncode == 0

        eventually(is_ready, "PostgreSQL has recovered", 300)

    def query(self, sql):
        return run(POSTGRES / "psql", "-qAtc", sql).stdout.split()

    def command(self, _):
        psql = f"{POSTGRES}/psql -qAtc"
        return loop(
            f"((i)) || {POSTGRES}/pgbench -n -c 2 -T 999 >&2 &"
            f" {psql} 'insert into confirmed default values returning id';"
            f" ((i % 20 != 5)) || {psql} checkpoint"
        )

    def check(self, _, confirmed):
        # A server that has survived must not answer from its memory.
        kill_trees([self.server])
        self.server.wait()
        eventually(lambda: run("pgrep", "-x", "postgres", check=False).returncode, "PostgreSQL has ended")
        self.start()
        run(POSTGRES / "pg_amcheck", "--heapallindexed", "postgres")
        assert_has(self.query("select id from confirmed"), confirmed, self.name)
        columns = {"accounts": "abalance", "branches": "bbalance", "tellers": "tbalance", "history": "delta"}
        sums = [f"select coalesce(sum({it}), 0) from pgbench_{table}" for table, it in columns.items()]
        assert len(self.query(" union ".join(sums))) == 1, "pgbench's balances differ"


class Git:
    name = "git"

    def __init__(self, room):
        self.path = room.mount / "git"
        run("git", "init", self.path)

    def command(self, cut):
        return loop(
            f"cd {self.path}; seq {cut} $((i + 999)) >$((i % 9)); git add .;"
            " git -c user.name=drill -c user.email=drill@localhost -c gc.auto=0 commit -qm $i;"
            " if ((i % 3 == 0)); then sync .; git rev-parse HEAD; fi; sleep 0.1"
        )

    def check(self, _, confirmed):
        # Git leaves these behind on any file system.
        for lock in self.path.rglob("*.lock"):
            lock.unlink()
        run("git", "-C", self.path, "fsck", "--full")
        assert_has(run("git", "-C", self.path, "rev-list", "HEAD").stdout.split(), confirmed, self.name)


class Upload:
    """Replaces one file again and again. It must be the last confirmed version, or the one after it."""

    def __init__(self, room, name):
        self.name, self.source = name, room.work / f"{name}.source"

    def command(self, _):
        url = f"http://127.0.0.1:9870/webhdfs/v1/{self.name}?op=CREATE&overwrite=true&user.name=root"
        upload = {"put": f"{DFS} put -qf {self.source} /put", "webhdfs": f"curl -sSfLT {self.source} '{url}'"}
        return loop(
            f"head -c $((i % 2 ? 3000000 : 5000)) /dev/urandom >{self.source}; {upload[self.name]} >&2;"
            f" sha256sum <{self.source} | cut -c-64; sleep 0.2"
        )

    def check(self, _, confirmed):
        found = dfs("cat", f"/{self.name}", text=False).stdout
        assert hashlib.sha256(found).hexdigest() == confirmed[-1] or found == self.source.read_bytes()


class Hflush:
    name = "hflush"

    def command(self, cut):
        options = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"]
        return ["java", *options, "FlushedLog", f"hdfs://127.0.0.1:8020/log-{cut}"]

    def check(self, cut, confirmed):
        records = dfs("cat", f"/log-{cut}").stdout.splitlines(keepends=True)
        assert records == [f"{number:04999}\n" for number in range(len(records))], "a record is torn"
        assert len(records) >= int(confirmed[-1]), "a synced record is lost"
