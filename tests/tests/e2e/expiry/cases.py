"""Expiry on a cluster whose date the test advances. Usage: cases.py CASE, in an empty directory."""

import fcntl
import json
import os
import re
import sys
from pathlib import Path
from subprocess import PIPE
from typing import Any
from unittest import TestCase

import boto3
from cairn_rig import await_cluster, eventually, free_port, mount, run, start

DFS = os.environ["DFS"]
WORK = Path.cwd()
DAYS, JUMPS = WORK / "days", WORK / "jumps"
ENV = {"PATH": os.environ["PATH"], "HOME": str(WORK), "LD_PRELOAD": str(WORK / "clock.so")}


def dfs(line: str, user: str = "root") -> str:
    return run(DFS, "--user", user, *line.split(), env=ENV).stdout


def refused(reason: str, line: str, user: str = "root", **variables: str) -> None:
    done = run(DFS, "--user", user, *line.split(), env=ENV | variables, check=False)
    assert done.returncode in (1, 2) and reason in done.stderr, done


def advance(days: int) -> None:
    os.truncate(DAYS, DAYS.stat().st_size + days)
    # Until a later log entry is applied, one that was in flight makes the days look like a jump.
    dfs("touch /")


def create(*paths: str) -> None:
    dfs("mkdir -p " + " ".join({str(Path(it).parent) for it in paths}))
    dfs("touch " + " ".join(paths))


def below(top: str) -> set[str]:
    return {it.removeprefix(f"{top}/") for it in dfs(f"find {top} -mindepth 1").split()}


def policy(path: str) -> Any:
    [found] = [it for it in json.loads(dfs("expire ls --json")) if it["path"] == path]
    return found


def s3_client() -> Any:
    return boto3.client(
        "s3",
        region_name="us-east-1",
        endpoint_url=ENV["AWS_ENDPOINT_URL"],
        aws_access_key_id=ENV["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=ENV["AWS_SECRET_ACCESS_KEY"],
    )


def only_old_names_go_to_the_trash() -> None:
    create("/s/old", "/s/d/old", "/s/d/touched", "/s/nested/f", "/out/f", "/moved/f")
    dfs("mkdir /s/empty /s/quota")
    dfs("quota set --names 5 /s/quota")
    dfs("ln -s /out /s/symlink")
    dfs("ln /out/f /s/link")
    dfs("snapshot allow /s")
    dfs("snapshot create /s before")
    dfs("expire set --after 2d /s")
    dfs("expire set --after 1w /s/nested")
    advance(3)
    dfs("touch -d 2001-01-01 /s/d/touched /s/preserved")
    dfs("mv /moved /s/moved")
    before, old = below("/s"), {"old", "d/old", "empty", "symlink", "link"}
    assert dfs("expire run --dry-run /s").splitlines()[:-1] == [f"/s/{it}" for it in sorted(old)]
    refused("clocks", "expire run", LD_PRELOAD="")
    assert below("/s") == before and "Expiry of /s is overdue" in dfs("status")
    assert "Expiry of /s is overdue" in json.loads(dfs("status --json"))["expiry_warnings"][0]
    assert "/s: deleted 5 names" in dfs("expire run")
    assert below("/s") == before - old and "Expiry" not in dfs("status")
    assert below("/out") == {"f"} and old < below("/s/.snapshot/before")
    dfs("trash restore /s")
    dfs("expire clear /s/nested")
    dfs("expire run")
    assert below("/s") == before


def a_run_of_many_pages_is_restored_as_one() -> None:
    for index in range(1100):
        Path(f"s/{index % 3}/{index % 7}").mkdir(parents=True, exist_ok=True)
        Path(f"s/{index % 3}/{index % 7}/{index}").touch()
    dfs("put -r s /s")
    before = below("/s")
    dfs("expire set --after 2d /s")
    assert "deleted 0 names" in dfs("expire run")
    advance(3)
    assert "would delete 1100 names" in dfs("expire run -n")
    assert "deleted 1100 names" in dfs("expire run")
    dfs("trash restore /s")
    assert below("/s") == before


def doubtful_rules_delete_nothing() -> None:
    create("/s/d/f")
    for age in ["30", "1m", "1M", "0d", "-1d", "1y", "1,000d", "d", "", "99999999999999999w"]:
        refused("--after", f"expire set --after={age} /s")
    for age, hours in [("1.5d", 36), ("2weeks", 336), ("1h60m", 2), ("999999d", 999999 * 24)]:
        dfs(f"expire set --after={age} /s")
        assert policy("/s")["rules"][0]["after_ms"] == hours * 3_600_000
    refused("root directory", "expire set --after 1d /")
    refused("directory", "expire set --after 1d /s/d/f")
    refused("owner", "expire set --after 1d /s", user="daemon")
    dfs("expire set --after 1d /s")
    advance(2)
    refused("no expiry rule", "expire clear /s/d")
    refused("owner", "expire clear /s", user="daemon")
    refused("may run it", "expire run /s", user="daemon")
    for change, reason, undo in [
        ("mv /s /archive", "was moved", "mv /archive /s"),
        ("chown daemon /s", "new owner", "chown root /s"),
        ("admin pause", "paused", "admin resume"),
        ("trash off /s/d", "trash is off", "trash on /s/d"),
    ]:
        dfs(change)
        refused(reason, "expire run")
        dfs(undo)
    dfs("expire clear /s")
    assert dfs("expire run") == "" and below("/s") == {"d", "d/f"}
    dfs("trash off /s")
    refused("trash is off", "expire set --after 1d /s")
    dfs("expire set --after 1d --allow-permanent /s")
    assert "1 of them for good" in dfs("expire run")
    dfs("rm -r /s")
    assert "/s" not in dfs("expire ls")


def a_longer_rule_is_not_lost_by_accident() -> None:
    dfs("mkdir -p /buckets/guarded")
    dfs("expire set --after 1d /buckets/guarded")
    rules = s3_client().get_bucket_lifecycle_configuration(Bucket="guarded")["Rules"]
    s3_client().put_bucket_lifecycle_configuration(Bucket="guarded", LifecycleConfiguration={"Rules": rules})
    assert "without a trash" not in dfs("expire ls")

    create("/s/keep/f")
    dfs("expire set --after 1d /s")
    dfs("expire set --after 9w /s/keep")
    dfs("snapshot allow /s")
    dfs("snapshot create /s before")
    dfs("rm -r /s/keep")
    dfs("snapshot restore /s before")
    advance(2)
    refused("/s/keep: it replaced", "expire run")
    dfs("expire set --after 9w /s/keep")
    dfs("mv /s/keep /s/archive")
    create("/s/keep/g")
    dfs("expire set --after 9w /s/keep")
    dfs("expire clear /s/keep")
    advance(2)
    dfs("expire run /s")
    assert below("/s") == {"archive", "archive/f", "keep"}


def the_rule_of_a_recreated_directory_is_suspended() -> None:
    create("/s/keep/f", "/logs/f")
    dfs("ln -s /s/keep /link")
    for line in ["1d /s", "9w /link", "1d /logs"]:
        dfs(f"expire set --after {line}")
    dfs("rm -r --skip-trash /logs /s/keep")
    assert "/logs" not in dfs("expire run")
    create("/s/keep/f", "/logs/f")
    advance(2)
    refused("/logs: suspended, because the directory was deleted and created again", "expire run")
    assert "Expiry of /link is suspended" in dfs("status") and below("/s") == {"keep", "keep/f"}
    assert dfs("expire resume /logs") == "/logs: deletes * after 1 d 0 h\n"
    dfs("expire resume /s/keep")
    dfs("expire run")
    assert below("/logs") == set() and below("/s") == {"keep", "keep/f"}
    assert [it["suspension"] for it in json.loads(dfs("expire ls --json"))] == [None] * 3

    dfs("rm -r /logs")
    create("/logs/f")
    dfs("expire clear /logs")
    assert "Expiry" not in dfs("status")


def a_recreated_directory_keeps_its_rule_when_its_parent_moves() -> None:
    create("/s/a/keep/f", "/s/b/keep/f")
    for line in ["1d /s", "9w /s/a/keep", "9w /s/b/keep"]:
        dfs(f"expire set --after {line}")
    dfs("mv /s/a /s/before")
    dfs("rm -r /s/before/keep /s/b/keep")
    create("/s/before/keep/f", "/s/b/keep/f")
    dfs("mv /s/b /s/after")
    advance(2)
    refused("/s/a/keep (now /s/before/keep): suspended", "expire run")
    assert "Expiry of /s/b/keep (now /s/after/keep) is suspended" in dfs("status")
    assert dfs("expire resume /s/before/keep").endswith("63 d 0 h\n")
    dfs("expire clear /s/after/keep")
    advance(2)
    dfs("expire run")
    assert below("/s/before") == {"keep", "keep/f"} and below("/s/after") == {"keep"}


def s3_sees_the_rule_of_a_recreated_bucket() -> None:
    s3 = s3_client()
    s3.create_bucket(Bucket="again")
    dfs("expire set --after 1d /buckets/again")
    s3.delete_bucket(Bucket="again")
    s3.create_bucket(Bucket="again")
    assert "Expiry" not in dfs("status")
    dfs("expire set --after 1d /buckets/again")
    dfs("rm -r --skip-trash /buckets/again")
    s3.create_bucket(Bucket="again")
    assert s3.get_bucket_lifecycle_configuration(Bucket="again")["Rules"][0]["Status"] == "Disabled"
    read = {"Rules": s3.get_bucket_lifecycle_configuration(Bucket="again")["Rules"]}
    with TestCase().assertRaisesRegex(s3.exceptions.ClientError, "reads as Disabled"):
        s3.put_bucket_lifecycle_configuration(Bucket="again", LifecycleConfiguration=read)
    s3.delete_bucket_lifecycle(Bucket="again")
    assert "Expiry" not in dfs("status")


def parallel_rules_for_prefixes_all_stay() -> None:
    dfs("mkdir /s")
    dfs("chown daemon /s")
    line = "--user daemon expire set --after 1d /s --prefix"
    setters = [start(DFS, *line.split(), str(it), env=ENV) for it in range(8)]
    assert [it.wait() for it in setters] == [0] * 8
    assert sorted(it["prefix"] for it in policy("/s")["rules"]) == list("01234567")
    refused("would delete in your name", "expire set --after 1d --prefix x /s")


def a_rule_for_a_prefix_is_not_widened() -> None:
    create("/s/tmp/f", "/s/log1", "/s/precious")
    dfs("expire set --after 1d --prefix tmp/ /s")
    dfs("expire set --after 5d --prefix log /s")
    refused("shorter rule", "expire set --after 9d --prefix tmp/keep /s")
    refused("also apply", "expire set --after 9d --prefix a --allow-permanent /s")
    refused("start of a path", "expire set --after 9d --prefix /s/tmp /s")
    dfs("chown daemon /s")
    refused("suspended rules (tmp/* after 1 d 0 h, log* after 5 d 0 h)", "expire set --after 1d /s")
    assert "new owner" in policy("/s")["suspension"]
    dfs("expire resume /s")
    advance(2)
    name, summary = map(json.loads, dfs("expire run -n --json").splitlines())
    assert name["path"] == "/s/tmp/f" and summary["names"] == 1 and summary["complete"]
    dfs("expire run")
    assert below("/s") == {"tmp", "log1", "precious"}
    assert "tmp/*" in run(DFS, "expire", "set", "--after=9d", "/s", env=ENV | {"CAIRN_USER": "root"}).stderr


def a_run_deletes_all_old_links_and_no_provisioned_directory() -> None:
    Path("s/0").mkdir(parents=True)
    Path("s/1").mkdir()
    for index in range(300):
        Path(f"s/0/{index}").touch()
        os.link(f"s/0/{index}", f"s/1/{index}")
    dfs("sync -q file:s cairn:/s")
    dfs("mkdir /s/owned /s/acl /s/plain")
    dfs("mkdir -m 1777 /s/shared")
    dfs("mkdir /s/shared/own", user="daemon")
    dfs("chown daemon /s/owned")
    dfs("setfacl -m d:u:daemon:rx /s/acl")
    dfs("expire set --after 1d /s")
    advance(2)
    assert "would delete 602 names" in dfs("expire run -n")
    assert "deleted 602 names" in dfs("expire run")
    advance(2)
    dfs("expire run")
    assert below("/s") == {"owned", "acl", "shared"}


def a_promoted_mirror_deletes_nothing_that_its_source_kept() -> None:
    create("/west/data/keep/f", "/west/data/f", "/east/f")
    for line in ["9w /west", "1d /east", "9w /west/data/keep"]:
        dfs(f"expire set --after {line}")
    west, east = "cairn:/west/data", "cairn:/east/data"
    dfs(f"mirror init {west} {east}")
    dfs(f"mirror run {west} {east}")
    advance(2)
    dfs("expire run")
    assert "Expiry" not in dfs("status") and not policy("/east/data/keep")["overdue"]
    refused("read-only side", "expire resume /east/data/keep")
    dfs(f"mirror demote {west}")
    dfs(f"mirror run {west} {east}")
    assert "Expiry is suspended in 2 directories" in dfs(f"mirror promote {east}")
    advance(2)
    refused("comes from a mirror", "expire run")
    assert below("/east/data") == {"f", "keep", "keep/f"}
    assert dfs("expire resume /east/data/keep") == "/east/data/keep: deletes * after 63 d 0 h\n"
    dfs("expire clear /east/data")
    advance(2)
    dfs("expire run")
    assert below("/east/data") == {"keep", "keep/f"}

    dfs("expire set --after 99w /east/data/keep")
    dfs(f"mirror run {east} {west}")
    assert policy("/west/data/keep")["rules"] == policy("/east/data/keep")["rules"]


def a_mirror_copies_no_rule_through_a_link_and_disables_a_cleared_one() -> None:
    create("/west/gone/f", "/west/cleared/f", "/outside/f")
    for line in ["1d /west/gone", "1d /west/cleared", "9w /outside"]:
        dfs(f"expire set --after {line}")
    west, east = "cairn:/west", "cairn:/east"
    dfs(f"mirror init {west} {east}")
    dfs(f"mirror run {west} {east}")
    before = policy("/outside")
    dfs("expire clear /west/cleared")
    dfs("rm -r --skip-trash /west/gone")
    dfs("ln -s /outside /west/gone")
    create("/west/log/f")
    dfs("expire set --after 9w /west/log")
    dfs("mv /west/log /west/log.1")
    create("/west/log/f")
    dfs(f"mirror run {west} {east}")
    assert policy("/outside") == before
    assert policy("/east/log")["rules"] == policy("/east/log.1")["rules"] == before["rules"]
    assert [it["disabled"] for it in policy("/east/cleared")["rules"]] == [True]


def a_rule_has_only_the_rights_of_its_setter() -> None:
    create("/s/f", "/s/foreign/f")
    dfs("chown daemon /s")
    dfs("expire set --after 1d /s", user="daemon")
    advance(2)
    refused("/s/foreign/f: the user who set the rule may not", "expire run")
    assert below("/s") == {"foreign", "foreign/f"} and "never" in dfs("expire ls")
    assert "/s/f" in dfs("trash ls /s --deleted-by daemon")


def files_in_use_on_a_mount_stay() -> None:
    dfs("mkdir -m 777 /s")
    dfs("expire set --after 1d /s")
    (WORK / "mount").mkdir()
    assert mount(DFS, WORK / "mount", env=ENV)
    top = WORK / "mount/s/d"
    top.mkdir()
    for name in ["idle", "locked", "written"]:
        (top / name).touch()
    assert len(below("/s/d")) == 3
    advance(2)
    with (top / "locked").open() as locked:
        fcntl.flock(locked, fcntl.LOCK_SH)
        (top / "written").write_text("new")
        eventually(lambda: "deleted 1 name" in dfs("expire run"))
    assert below("/s/d") == {"locked", "written"}


def idle_writers_on_a_mount_and_in_a_pipe_keep_their_files() -> None:
    create("/s/closed", "/s/mounted", "/s/piped")
    dfs("chmod -R 777 /s")
    dfs("trash off /s")
    dfs("expire set --after 1d --allow-permanent /s")
    (WORK / "mount").mkdir()
    assert mount(DFS, WORK / "mount", env=ENV)
    pipe = start(DFS, "append", "-", "/s/piped", env=ENV, stdin=PIPE)
    with (WORK / "mount/s/mounted").open("a") as file:
        advance(2)
        eventually(lambda: "would delete 1 name" in dfs("expire run -n"))
        dfs("expire run")
        file.write("late")
    pipe.communicate("r")
    assert below("/s") == {"mounted", "piped"} and dfs("cat /s/mounted /s/piped") == "later"


def buckets_outlive_their_objects() -> None:
    create("/buckets/full/object", "/buckets/stray")
    dfs("mkdir /buckets/full/folder /elsewhere")
    dfs("ln -s /elsewhere /buckets/linked")
    s3_client().create_bucket(Bucket="empty")
    dfs("expire set --after 1d /buckets")
    for _ in range(2):
        advance(2)
        dfs("expire run")
    assert below("/buckets") == {"empty", "full", "linked"}


def lifecycle_rules_expire_objects_and_uploads() -> None:
    s3 = s3_client()
    s3.create_bucket(Bucket="data")
    for key in ["log", "logs/a/b", "logs2", "keep/logs"]:
        s3.put_object(Bucket="data", Key=key, Body=b"x")
    uploads = {it: s3.create_multipart_upload(Bucket="data", Key=it)["UploadId"] for it in ["logs3", "up"]}
    for key, upload in uploads.items():
        s3.upload_part(Bucket="data", Key=key, UploadId=upload, PartNumber=1, Body=b"x")
    abort = {"AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 2}}
    rules = [
        {"ID": "a&b", "Status": "Enabled", "Filter": {"Prefix": "logs"}, "Expiration": {"Days": 2}},
        {"Status": "Enabled", "Filter": {"Prefix": "."}, "Expiration": {"Days": 2}},
        {"Status": "Disabled", "Filter": {"Prefix": ""}, "Expiration": {"Days": 1}},
        {"Status": "Enabled", "Filter": {"Prefix": "u"}, **abort},
        {"Status": "Disabled", "Filter": {}, "Expiration": {"Days": 1}},
        {"Status": "Disabled", "Prefix": "old", "Expiration": {"Days": 1}},
    ]
    minimum = {"TransitionDefaultMinimumObjectSize": "varies_by_storage_class"}
    s3.put_bucket_lifecycle_configuration(Bucket="data", LifecycleConfiguration={"Rules": rules}, **minimum)
    stored = s3.get_bucket_lifecycle_configuration(Bucket="data")
    assert stored["Rules"] == rules and minimum.items() <= stored.items()
    advance(1)
    assert "deleted 0 names" in dfs("expire run")
    advance(2)
    top, summary = dfs("expire run").split(": ")
    assert "deleted 3 names" in summary
    assert {it for it in below(top) if it[0] != "."} == {"log", "keep", "keep/logs"}
    assert [it.split("/")[0] for it in below(f"{top}/.s3-uploads")] == [uploads["logs3"]] * 2
    dfs(f"trash restore {top}/logs")
    assert "logs/a/b" in below(top)


def a_jump_of_the_date_deletes_nothing() -> None:
    def snapshots() -> list[str]:
        return dfs("ls /s/.snapshot").split()

    def uploads() -> list[str]:
        # The client's clock must agree with the gateway's.
        script = """import boto3
s3 = boto3.client("s3", region_name="us-east-1")
s3.create_multipart_upload(Bucket="data", Key="new")
print(*[it["Key"] for it in s3.list_multipart_uploads(Bucket="data")["Uploads"]])"""
        return run(
            sys.executable, "-c", script, env=ENV | {"AWS_EC2_METADATA_DISABLED": "true"}
        ).stdout.split()

    s3 = s3_client()
    s3.create_bucket(Bucket="data")
    s3.create_multipart_upload(Bucket="data", Key="old")
    create("/s/old", "/deleted")
    for line in [
        "rm /deleted",
        "expire set --after 2d /s",
        "snapshot allow /s",
        "snapshot schedule --daily 3 /s",
    ]:
        dfs(line)
    dfs("namenode backup backups")
    eventually(snapshots, "the first snapshot")
    first = snapshots()[0]
    for jump in range(1, 4):
        count = len(snapshots())
        JUMPS.write_text("." * 10 * jump)
        eventually(lambda count=count: len(snapshots()) > count, "another snapshot")
    assert first in snapshots()
    assert "deleted 0 names" in dfs("expire run")
    assert "/deleted" in dfs("trash ls")
    assert "old" in uploads()
    assert "its data is held" in dfs("status")
    eventually(lambda: re.search("earlier deletions (29|30) d", dfs("status")), "the status shows the jumps")

    advance(8)
    eventually(lambda: "/deleted" not in dfs("trash ls"), "the trash expires")
    eventually(lambda: "no longer held" in dfs("status"), "the hold ends")
    eventually(lambda: first not in snapshots(), "the snapshot is deleted")
    assert "deleted 1 name" in dfs("expire run")
    assert "old" not in uploads()


def the_backups_that_are_kept_keep_their_data() -> None:
    def holds() -> list[int]:
        return [it["backup"] for it in json.loads(dfs("status --json"))["holds"]]

    for _ in range(6):
        assert "no longer held" not in dfs("namenode backup backups --keep 4")
        advance(1)
    kept = sorted(int(it.name.split("-")[1]) for it in WORK.glob("backups/backup-*"))
    assert len(kept) == 4
    eventually(lambda: holds() == kept, "only those are held")
    advance(2)
    eventually(lambda: not holds(), "the holds end")
    assert dfs("namenode backup backups --keep 4").count("no longer held") == 3


def the_status_reports_a_schedule_that_fails() -> None:
    dfs("mkdir /s")
    dfs("snapshot allow /s")
    for day in ["today", "tomorrow"]:
        dfs("snapshot create /s " + run("date", "-ud", day, "+daily-%F").stdout)
    dfs("snapshot schedule --daily 3 /s")
    eventually(lambda: "cannot take 1 scheduled snapshot" in dfs("status"), "the warning")
    advance(2)
    eventually(lambda: "cannot take" not in dfs("status"), "its end")


def main() -> None:
    DAYS.touch()
    files = [f'-DDAYS="{DAYS}"', f'-DJUMPS="{JUMPS}"']
    run("cc", "-shared", "-fPIC", *files, "-o", "clock.so", Path(__file__).with_name("clock.c"))
    flags = ["--dir=cluster", "--port=0", "--http=0", "--datanodes=1", f"--s3={free_port()}"]
    ENV.update(await_cluster(start(DFS, "up", *flags, env=ENV, stdout=PIPE))[1])
    globals()[sys.argv[1]]()
    dfs("fsck")


main()
