"""The file `charts`, in which earlier releases cache each batch's owner. This release never writes it.

It saves reading the manifests when the index is built. It also shows that an earlier release may be at work: release
0.3.0 writes to a bucket without its arrival log, but looks up the patient's chart first, which creates the file.
"""

import re
from dataclasses import dataclass
from pathlib import Path

from p2pledger.primitives.errors import StoreError

_LINE = re.compile(rb"([0-9a-f]{32}):([0-9a-f]{32})\n")


@dataclass(frozen=True, slots=True)
class ChartsFile:
    """The place where an earlier release would keep the file, if there is such a place."""

    path: Path | None

    def changed_ns(self) -> int | None:
        """Return the file's modification time, or None if there is no file. Raises StoreError."""
        try:
            return None if self.path is None else self.path.stat().st_mtime_ns
        except FileNotFoundError:
            return None
        except OSError as error:
            raise StoreError(f"{self.path} cannot be examined: {error.strerror}") from error

    def exists(self) -> bool:
        """Return whether an earlier release may be writing to the vault. Raises StoreError."""
        return self.changed_ns() is not None

    def owners(self) -> dict[bytes, bytes]:
        """Return the owners by batch id. A line that is lost or malformed only costs reading a manifest."""
        if self.path is None:
            return {}
        try:
            with self.path.open("rb") as file:
                lines = filter(None, map(_LINE.fullmatch, file))
                return {bytes.fromhex(one[1].decode()): bytes.fromhex(one[2].decode()) for one in lines}
        except OSError:
            return {}

    def delete(self) -> None:
        """Delete the file if it exists. Raises StoreError."""
        try:
            if self.path is not None:
                self.path.unlink(missing_ok=True)
        except OSError as error:
            raise StoreError(f"{self.path} cannot be deleted: {error.strerror}") from error
