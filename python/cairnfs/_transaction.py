"""A transaction that never drops a file without an exception."""

from fsspec import transaction


class Transaction(transaction.Transaction):  # type: ignore[misc]
    def start(self) -> None:
        if self.fs._intrans and self.files:
            raise ValueError("transactions cannot be nested")
        super().start()

    def complete(self, commit: bool = True) -> None:
        try:
            super().complete(commit)
        finally:
            # After a failure, older versions of fsspec would defer all later writes forever.
            if self.fs is not None:
                super().complete(commit=False)
