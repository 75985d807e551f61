"""PyIceberg's access to `cairn://`. Set a catalog's `py-io-impl` to `cairnfs.iceberg.CairnFileIO`."""

from typing import Any

from pyiceberg.io.fsspec import FsspecFileIO

from ._filesystem import CairnFileSystem


class CairnFileIO(FsspecFileIO):  # type: ignore[misc]
    """Finds the cluster as `dfs` does. Other schemes work as in `FsspecFileIO`."""

    def get_fs(self, scheme: str, *args: Any, **kwargs: Any) -> Any:
        return CairnFileSystem() if scheme == "cairn" else super().get_fs(scheme, *args, **kwargs)
