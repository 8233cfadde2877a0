"""The XChaCha20-Poly1305 stream around the tar files of vault backups and handovers."""

from pathlib import Path
from typing import BinaryIO, Protocol

from nacl.bindings import (
    crypto_secretstream_xchacha20poly1305_init_pull,
    crypto_secretstream_xchacha20poly1305_init_push,
    crypto_secretstream_xchacha20poly1305_pull,
    crypto_secretstream_xchacha20poly1305_push,
    crypto_secretstream_xchacha20poly1305_state,
    crypto_secretstream_xchacha20poly1305_TAG_FINAL,
    crypto_secretstream_xchacha20poly1305_TAG_MESSAGE,
)
from nacl.exceptions import CryptoError

from p2pledger.primitives.errors import ProofError

_MAGIC = b"p2pl/backup/1\n"
_HEADER_BYTES = 24
_CHUNK_BYTES = 64 * 1024
_CHUNK_OVERHEAD = 17
"""The bytes that encryption adds to each chunk."""


class StreamKey(Protocol):
    """What is needed to write or read one stream."""

    @property
    def set_id(self) -> bytes:
        """The 16 bytes that identify the stream."""

    @property
    def key(self) -> bytes:
        """The secret key."""

    @property
    def path(self) -> Path:
        """The stream's file, for error messages."""


class EncryptingWriter:
    """A file-like writer that encrypts tar's output in chunks, and tags the last chunk as final."""

    def __init__(self, file: BinaryIO, one: StreamKey) -> None:
        self._file, self._set = file, one
        self._state = crypto_secretstream_xchacha20poly1305_state()
        self._rest = bytearray()
        file.write(_MAGIC + one.set_id + crypto_secretstream_xchacha20poly1305_init_push(self._state, one.key))

    def write(self, data: bytes) -> int:
        """Encrypt more data."""
        self._rest += data
        while len(self._rest) > _CHUNK_BYTES:
            self._push(bytes(self._rest[:_CHUNK_BYTES]), crypto_secretstream_xchacha20poly1305_TAG_MESSAGE)
            del self._rest[:_CHUNK_BYTES]
        return len(data)

    def finish(self) -> None:
        """Write the last chunk."""
        self._push(bytes(self._rest), crypto_secretstream_xchacha20poly1305_TAG_FINAL)

    def _push(self, chunk: bytes, tag: int) -> None:
        self._file.write(crypto_secretstream_xchacha20poly1305_push(self._state, chunk, self._set.set_id, tag))


class DecryptingReader:
    """A file-like reader that decrypts a stream for tar. Raises ProofError if it was altered or truncated."""

    def __init__(self, file: BinaryIO, one: StreamKey) -> None:
        self._file, self._set = file, one
        self._state = crypto_secretstream_xchacha20poly1305_state()
        self._ready = bytearray()
        self.is_complete = False
        if file.read(len(_MAGIC) + 16) != _MAGIC + one.set_id:
            raise ProofError(f"{one.path} is not backup {one.set_id.hex()}")
        try:
            header = file.read(_HEADER_BYTES)
            crypto_secretstream_xchacha20poly1305_init_pull(self._state, header, one.key)
        except (CryptoError, ValueError, TypeError) as error:
            raise ProofError(f"{one.path} is truncated") from error

    def read(self, size: int) -> bytes:
        """Return up to `size` authenticated bytes."""
        while len(self._ready) < size and not self.is_complete:
            self._ready += self._pull()
        taken = bytes(self._ready[:size])
        del self._ready[:size]
        return taken

    def finish(self) -> None:
        """Check that the stream is complete, and that nothing follows it."""
        while self.read(_CHUNK_BYTES):
            pass
        if self._file.read(1):
            raise ProofError(f"{self._set.path} has extra data after its end")

    def _pull(self) -> bytes:
        sealed = self._file.read(_CHUNK_BYTES + _CHUNK_OVERHEAD)
        try:
            chunk, tag = crypto_secretstream_xchacha20poly1305_pull(self._state, sealed, self._set.set_id)
        except (CryptoError, ValueError, TypeError) as error:
            raise ProofError(f"{self._set.path} was changed or truncated") from error
        self.is_complete = tag == crypto_secretstream_xchacha20poly1305_TAG_FINAL
        return bytes(chunk)
