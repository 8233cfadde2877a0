"""Hold the content of files while a request needs it: a small file in memory, and a large one encrypted on disk.

A file has to be examined to its end before its first byte may be shown, so the gateway cannot simply pass it through.
"""

import hashlib
import shutil
import tempfile
import weakref
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from p2pledger.custodian.ingest.spool import Spool
from p2pledger.primitives.errors import ConfigError
from p2pledger.service.http.errors import Fault, RequestError

MIB = 1024 * 1024
CHUNK_BYTES = 3 * 128 * 1024
"""A multiple of three, so that each chunk can be written in base64 by itself."""
IN_MEMORY_MAX = 12 * MIB
"""The largest file that is put into another message: a batch, an answer to the portal, or a page of records."""
TRANSFER_S = 900.0
"""The time limit of a request that moves a file. The largest one needs about 3 Mbit/s."""
PREPARATION_S = 120.0
"""How long a server may be silent while it loads or stores a large file."""
_FREE_BYTES_MIN = 256 * MIB
"""The journal and the access log share the disk, and must not find it full."""
_NO_SPACE = Fault(503, "transient", "The gateway has no room for this file just now.", retry_s=30)


@dataclass(frozen=True, slots=True)
class FileSpace:
    """Where large files are held, and how large they may be."""

    folder: Path | None = None
    """None for the system's temporary folder."""
    bytes_max: int = 256 * MIB

    @property
    def too_large(self) -> Fault:
        """The answer to a request for more."""
        text = f"This gateway handles files of up to {self.bytes_max // MIB} MiB in one request (limits.document_mib)."
        return Fault(413, "too-costly", text)

    @property
    def body_bytes_max(self) -> int:
        """The most JSON that can carry such a file: base64 with line breaks, and the other resources."""
        return self.bytes_max * 7 // 5 + 16 * MIB


class FileTooLarge(RequestError):
    """The files of one request exceed `FileSpace.bytes_max`."""


class Scratch:
    """The files of one request. They share a size limit and a temporary file, which vanishes with the last of them."""

    def __init__(self, space: FileSpace) -> None:
        self._space, self._size = space, 0
        self._spool: Spool | None = None

    def count(self, size: int) -> None:
        """Count more content against the limit. Raises FileTooLarge."""
        self._size += size
        if self._size > self._space.bytes_max:
            raise FileTooLarge(self._space.too_large)

    def put(self, chunk: bytes) -> int:
        """Write a chunk to disk, and return its position. Raises RequestError."""
        folder = self._space.folder
        try:
            if shutil.disk_usage(folder or tempfile.gettempdir()).free < _FREE_BYTES_MIN:
                raise RequestError(_NO_SPACE, "the disk of the gateway's folder is nearly full")
            if self._spool is None:
                self._spool = Spool(folder)
                weakref.finalize(self, self._spool.close)
            return self._spool.put(chunk)
        except (OSError, ConfigError) as error:
            raise RequestError(_NO_SPACE, f"a temporary file cannot be written: {error}") from error

    def get(self, place: int) -> bytes:
        assert self._spool is not None
        return self._spool.get(place)


class FileContent:
    """The bytes of one file, which can be read any number of times."""

    def __init__(self, scratch: Scratch, data: bytes = b"") -> None:
        self.size = 0
        self._scratch, self._places, self._last = scratch, list[int](), bytearray()
        self.append(data)

    def append(self, data: bytes) -> None:
        """Add to the end of the file. Raises RequestError."""
        self._scratch.count(len(data))
        self.size += len(data)
        self._last += data
        while len(self._last) >= CHUNK_BYTES:
            self._places.append(self._scratch.put(bytes(self._last[:CHUNK_BYTES])))
            del self._last[:CHUNK_BYTES]

    def chunks(self) -> Iterator[bytes]:
        """Yield the content. All chunks but the last have `CHUNK_BYTES`."""
        yield from map(self._scratch.get, self._places)
        if self._last:
            yield bytes(self._last)

    def digest(self, algorithm: str) -> bytes:
        """Return the content's hash. This blocks for a large file."""
        hashed = hashlib.new(algorithm, usedforsecurity=False)
        for chunk in self.chunks():
            hashed.update(chunk)
        return hashed.digest()
