"""Operations on names, their errors, and bad input."""

import errno
import json
import os
import random

import cairnfs
import pytest
from cairn_rig import eventually
from cairnfs import CairnFileSystem


@pytest.mark.parametrize(
    ("method", "name", "number"),
    [
        ("info", "gone", errno.ENOENT),
        ("rm", "gone*", errno.ENOENT),
        ("open", "d", errno.EISDIR),
        ("rm", "d", errno.EISDIR),
        ("touch", "d", errno.EISDIR),
        ("ls", "d/f/x", errno.ENOTDIR),
        ("mkdir", "d", errno.EEXIST),
        ("rmdir", "d", errno.ENOTEMPTY),
        ("touch", "x" * 256, errno.ENAMETOOLONG),
        ("exists", "a\0b", errno.EINVAL),
        ("rm", "d/..", errno.EINVAL),
    ],
)
def test_errors_have_an_errno_and_a_filename(fs, top, method, name, number):
    fs.touch(f"{top}/d/f")
    with pytest.raises(type(OSError(number, ""))) as raised:
        getattr(fs, method)(f"{top}/{name}")
    assert (raised.value.errno, raised.value.filename) == (number, f"{top}/{name}")


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        ({"cluster": "localhost:x"}, "port"),
        ({"cluster": ""}, "empty"),
        ({"clutser": "x"}, "clutser"),
        ({"timeout": float("nan")}, "timeout"),
        ({"auto_mkdir": "false"}, "auto_mkdir"),
        ({"ca": "/no/ca.pem"}, "/no/ca.pem"),
        ({"key": "k"}, "together"),
    ],
)
def test_a_bad_option_is_named(options, cause):
    with pytest.raises((ValueError, TypeError), match=cause):
        CairnFileSystem(**options).ls("/")


def test_only_absolute_paths_and_urls_without_a_host_are_accepted(fs):
    for url in "cairn://host:9000/a", "cairn://[::1]:9000":
        pytest.raises(ValueError, fs._strip_protocol, url)
    rng = random.Random(4)
    for _ in range(3000):
        text = "".join(
            rng.choices(["cairn://", "cairn:", "/", "a", "é", "%20", "?", " "], k=rng.randrange(5))
        )
        if text.startswith(("/", "cairn://")) and text != "cairn://":
            path = fs._strip_protocol(text)
            assert path in text and fs._strip_protocol(fs.unstrip_protocol(path)) == path
        else:
            pytest.raises(ValueError, fs._strip_protocol, text)


def test_names_are_literal_and_need_not_be_text(fs, top):
    paths = sorted(f"{top}/{name}" for name in ["a1", "a[1]", "a?", "é #%20", os.fsdecode(b"\xff")])
    fs.pipe({path: os.fsencode(path) for path in paths})
    assert fs.find(top) == paths
    assert fs.cat(paths) == {path: os.fsencode(path) for path in paths}
    fs.rm(f"{top}/a[1]")
    cairnfs.arrow().delete_file(f"{top}/a?")
    pytest.raises(FileNotFoundError, cairnfs.arrow().delete_file, f"{top}/a?")
    assert fs.glob(f"{top}/a*") == [f"{top}/a1"]


def test_mv_renames_and_never_merges_two_sources(fs, top):
    fs.pipe({f"{top}/a/f": b"1", f"{top}/b/f": b"2"})
    inode = fs.info(f"{top}/a/f")["ino"]
    pytest.raises(ValueError, fs.mv, f"{top}/*/f", f"{top}/c")
    pytest.raises(FileNotFoundError, fs.mv, f"{top}/gone", f"{top}/c/d")
    assert not fs.exists(f"{top}/c")
    fs.mv(f"{top}/a", f"{top}/b")
    fs.mv(f"{top}/b/a/*", f"{top}/c")
    fs.mv([f"{top}/c/f"], [f"{top}/b/f"])
    assert fs.find(top) == [f"{top}/b/f"] and fs.info(f"{top}/b/f")["ino"] == inode


def test_the_matches_of_a_pattern_share_log_entries(fs, top, cluster):
    def entries_of(change, *arguments):
        before = json.loads(cluster.dfs("status", "--json"))["applied_index"]
        change(*arguments)
        return json.loads(cluster.dfs("status", "--json"))["applied_index"] - before

    def shares_entries():
        fs.makedirs(f"{top}/a", exist_ok=True)
        cluster.dfs("touch", *(f"{top}/a/{number}" for number in range(300)))
        moved = entries_of(fs.mv, f"{top}/a/*", f"{top}/b")
        assert (fs.ls(f"{top}/a"), len(fs.ls(f"{top}/b"))) == ([], 300)
        removed = entries_of(fs.rm, f"{top}/b/*")
        assert fs.find(top) == []
        return max(moved, removed) <= 75

    eventually(shares_entries)


def test_a_list_of_moves_ends_at_its_first_failure(fs, top):
    fs.pipe({f"{top}/a/part": b"1", f"{top}/a/_SUCCESS": b""})
    sources = [f"{top}/a/{name}" for name in ("part", "missing", "_SUCCESS")]
    pytest.raises(FileNotFoundError, fs.mv, sources, f"{top}/b/")
    assert fs.find(top) == [f"{top}/a/_SUCCESS", f"{top}/b/part"]
    with pytest.raises(FileNotFoundError) as raised:
        fs.rm(sources[1:])
    assert raised.value.filename == sources[1]


def test_trees_are_summed_and_removed_without_following_links(fs, top, cluster):
    fs.pipe({f"{top}/keep": b"1", f"{top}/t/f": b"22", f"{top}/t/d/g": b"333"})
    cluster.dfs("ln", "-s", top, f"{top}/t/up")
    assert fs.info(f"{top}/t/up")["islink"] and f"{top}/t/up/keep" in fs.ls(f"{top}/t/up")
    assert [files for _, _, files in fs.walk(top)] == [["keep"], ["f"], ["g"]]
    assert (fs.du(top), fs.du(top, maxdepth=2)) == (6, 3)
    fs.rm(f"{top}/t", recursive=True, maxdepth=1)
    assert fs.find(top) == [f"{top}/keep", f"{top}/t/d/g"]
    fs.rm(f"{top}/t", recursive=True)
    pytest.raises(OSError, fs.rm, "/", recursive=True)
    assert fs.ls(top) == [f"{top}/keep"]


def test_umask_auto_mkdir_and_touch(fs, top):
    path = f"{top}/d/f"
    pytest.raises(FileNotFoundError, CairnFileSystem(auto_mkdir=False).touch, path)
    umask = os.umask(0o077)
    try:
        fs.pipe(path, b"x")
    finally:
        os.umask(umask)
    assert (fs.info(f"{top}/d")["mode"], fs.info(path)["mode"]) == (0o700, 0o600)
    before = fs.modified(path)
    fs.touch(path, truncate=False)
    assert fs.modified(path) > before and fs.cat(path) == b"x"


def test_a_replacement_keeps_the_mode(fs, top):
    path = f"{top}/private"
    fs.pipe({path: b"old", f"{top}/open": b"new"})
    fs.chmod(path, 0o600)

    def write():
        with fs.open(path, "wb") as file:
            file.write(b"new")

    for replace in write, lambda: fs.pipe(path, b"new"), lambda: fs.cp_file(f"{top}/open", path):
        replace()
        assert (fs.info(path)["mode"], fs.cat(path)) == (0o600, b"new")


def test_the_name_of_a_cluster_is_not_taken_for_a_directory(fs, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    (tmp_path / "cairn/clusters").mkdir(parents=True)
    (tmp_path / "cairn/clusters/east.toml").touch()
    with pytest.raises(ValueError, match="names a cluster"):
        fs.rm("cairn://east/data")
