"""Lists trees, with the rules for symbolic links and patterns."""

import errno
import os
import posixpath
from collections.abc import Iterator
from fnmatch import fnmatchcase
from typing import Any

from ._native import Client

Info = dict[str, Any]

MISSING = (FileNotFoundError, NotADirectoryError)


class ListedPath(str):
    """A path from `ls`. DuckDB asks it for the items `type` and `name`, and appends that to the directory."""

    kind: str

    def __getitem__(self, key: Any) -> str:
        if isinstance(key, str):
            return {"name": posixpath.basename(self), "type": self.kind}[key]
        return super().__getitem__(key)

    def __reduce__(self) -> tuple[Any, ...]:
        return str, (str(self),)


def listed_path(info: Info) -> str:
    path = ListedPath(info["name"])
    path.kind = info["type"]
    return path


def follow(client: Client, info: Info) -> Info:
    """Describes a symbolic link by its target. A broken link has the type `other`."""
    if not info["islink"]:
        return info
    try:
        return client.stat(info["name"], follow=True) | {"islink": True}
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.EACCES):
            return info
        raise


def tree(client: Client, path: str, depth: int | None) -> list[Info]:
    """`path` and what lies below it, without the contents of linked directories."""
    try:
        return [follow(client, entry) for entry in client.walk(path, depth)]
    except MISSING:
        return []


def tree_through_links(client: Client, path: str, ancestors: tuple[int, ...] = ()) -> Iterator[Info]:
    """Like `tree`, with the contents of linked directories. A cycle or an unreadable target raises."""
    for entry in tree(client, path, None):
        if entry["islink"] and entry["type"] != "file":
            if entry["ino"] in ancestors:
                raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), entry["name"])
            yield from tree_through_links(client, entry["name"], (*ancestors, entry["ino"]))
        yield entry


def candidates(client: Client, path: str, depth: int | None, parts: list[str], links: bool) -> Iterator[Info]:
    """What may match the pattern `parts` below `path`. Before a `**`, only matching directories are read."""
    if len(parts) == 1 or "**" in parts[0] or depth == 1:
        yield from tree(client, path, depth)
        return
    for entry in tree(client, path, 1)[1:]:
        can_enter = entry["type"] == "directory" and (links or not entry["islink"])
        if can_enter and fnmatchcase(posixpath.basename(entry["name"]), parts[0]):
            yield from candidates(client, entry["name"], depth and depth - 1, parts[1:], links)
        yield entry
