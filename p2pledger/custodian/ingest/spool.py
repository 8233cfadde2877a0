"""Temporary storage on disk for data that does not fit into memory. Nobody else can read it, even after a crash."""

import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, TypeVar

from p2pledger.client.encryption import decrypt, encrypt, new_key
from p2pledger.primitives.errors import ConfigError

_SIZE_BYTES = 8
T = TypeVar("T")


class Spool:
    """An anonymous temporary file, encrypted with a key that only this process has."""

    def __init__(self, folder: Path | None = None) -> None:
        """Create the file in `folder`, or in the system's temporary folder. Raises ConfigError if that fails."""
        try:
            self._file = tempfile.TemporaryFile(dir=folder)  # noqa: SIM115  # it lives as long as this
        except OSError as error:
            raise ConfigError(
                f"cannot create a temporary file in {folder or tempfile.gettempdir()}: {error}"
            ) from error
        self._key, self._end = new_key(), 0

    def put(self, data: bytes) -> int:
        """Store data, and return its position."""
        place = self._end
        nonce, box = encrypt(self._key, data, place.to_bytes(_SIZE_BYTES))
        self._file.seek(place)
        self._file.write((len(nonce) + len(box)).to_bytes(_SIZE_BYTES) + nonce + box)
        self._end += _SIZE_BYTES + len(nonce) + len(box)
        self._nonce_bytes = len(nonce)
        return place

    def close(self) -> None:
        """Delete the file."""
        self._file.close()

    def get(self, place: int) -> bytes:
        """Return the data that `put` stored at this position."""
        self._file.seek(place)
        sealed = self._file.read(int.from_bytes(self._file.read(_SIZE_BYTES)))
        return decrypt(self._key, sealed[: self._nonce_bytes], sealed[self._nonce_bytes :], place.to_bytes(_SIZE_BYTES))


class LazySequence(Sequence[T]):
    """A sequence that loads an item each time it is accessed, so that only that item takes memory."""

    def __init__(self, get: Callable[[int], T], size: int) -> None:
        """Wrap `get`, which loads the item at an index."""
        self._get, self._size = get, size

    def __len__(self) -> int:
        return self._size

    def __getitem__(self, index: Any) -> Any:
        return self._get(range(self._size)[index])
