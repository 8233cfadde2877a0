"""Store the extra requests that are needed to erase all versions of a record when one decision is too small.

They are saved before the first is sent. After an interruption, repeat the same decision: the requests that the chain
already has are skipped and the rest are sent, even if the first part has been carried out in the meantime.
"""

from pathlib import Path
from typing import Annotated

from msgspec import Meta

from p2pledger.custodian.erasure import EraseLetter
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import InvalidInput, StoreError
from p2pledger.storage.files import make_private_folder, put_private, read_private, sync_folder

_BYTES_MAX = 64 * 1024 * 1024


class _Planned(Record, frozen=True):
    letters: Annotated[tuple[EraseLetter, ...], Meta(min_length=1, max_length=limits.VERSIONS_ERASED_MAX)]


class ErasurePlans:
    """The extra erasure requests that unfinished decisions need in order to cover all versions of their records.

    They are stored in the home directory.
    """

    def __init__(self, root: Path) -> None:
        """Raises ConfigError if the directory is not private."""
        make_private_folder(root)
        self._root = root

    def of(self, erase_id: bytes) -> tuple[EraseLetter, ...]:
        """Return the extra requests that an erasure decision needs, if it has been started. Raises StoreError."""
        path = self._path(erase_id)
        try:
            return decode(_Planned, read_private(path, _BYTES_MAX), _BYTES_MAX).letters
        except FileNotFoundError:
            return ()
        except InvalidInput as error:
            raise StoreError(f"{path} is damaged: {error}") from error

    def keep(self, erase_id: bytes, letters: tuple[EraseLetter, ...]) -> None:
        """Durably store the extra requests that an erasure decision needs to cover all versions of its records."""
        put_private(self._path(erase_id), encode(_Planned(letters)))
        sync_folder(self._root)

    def finish(self, erase_id: bytes) -> None:
        """Delete the stored extra requests of an erasure decision, once all of them have been sent."""
        self._path(erase_id).unlink(missing_ok=True)
        sync_folder(self._root)

    def _path(self, erase_id: bytes) -> Path:
        return self._root / f"{erase_id.hex()}.versions"
