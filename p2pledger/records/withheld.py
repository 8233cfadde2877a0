"""The list of records that a vault gives to no reader, because they are more sensitive than their labels say.

A record is named as BATCH/INDEX, and is never taken off the list. `custodian/reads/withheld.py` has a home's list.
"""

import os
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from p2pledger.home.files import make_folder, sync_folder
from p2pledger.primitives.errors import StoreError


class Withheld(Protocol):
    """Such a list. Its calls block, and raise StoreError."""

    def read(self) -> frozenset[str]:
        """Return the whole list."""

    def add(self, refs: Collection[str]) -> None:
        """Durably add records. Several processes may do so at once."""


@dataclass(frozen=True, slots=True)
class WithheldFile:
    """A list in a text file, which programs of all releases obey."""

    path: Path

    def read(self) -> frozenset[str]:
        try:
            return frozenset(self.path.read_text().split())
        except FileNotFoundError:
            return frozenset()
        except OSError as error:
            raise StoreError(f"{self.path} cannot be read: {error.strerror}") from error

    def add(self, refs: Collection[str]) -> None:
        lines = "\n".join(["", *sorted(refs), ""])  # A crash may have cut off the last line.
        try:
            make_folder(self.path.parent)
            with open(os.open(self.path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600), "ab") as file:
                file.write(lines.encode())
                file.flush()
                os.fsync(file.fileno())
        except OSError as error:
            raise StoreError(f"{self.path} cannot be written: {error.strerror}") from error
        sync_folder(self.path.parent)
