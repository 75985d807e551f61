"""A directory as a dictionary, whose keys are never patterns."""

from collections.abc import Iterable

from fsspec.mapping import FSMap


class Mapper(FSMap):  # type: ignore[misc]
    def __getitem__(self, key: str, default: bytes | None = None) -> bytes:
        try:
            return bytes(self.fs.cat_file(self._key_to_str(key)))
        except self.missing_exceptions as error:
            if default is None:
                raise KeyError(key) from error
            return default

    def __delitem__(self, key: str) -> None:
        try:
            self.delitems([key])
        except self.missing_exceptions as error:
            raise KeyError(key) from error

    def delitems(self, keys: Iterable[str]) -> None:
        for key in keys:
            self.fs.rm_file(self._key_to_str(key))
