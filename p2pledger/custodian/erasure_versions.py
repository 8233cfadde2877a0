"""An erasure reaches all versions of a record, and so may need further requests, each small enough for one decision.

They are written down before the first is sent. Whoever was interrupted gives the same decision again: what the chain
has already is passed over, and the rest follows, even if the first part was carried out meanwhile.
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


class Plans:
    """The further requests of decisions that are being sent, in a folder of the home."""

    def __init__(self, root: Path) -> None:
        """Raises ConfigError where the folder is not ours alone."""
        make_private_folder(root)
        self._root = root

    def of(self, erase_id: bytes) -> tuple[EraseLetter, ...]:
        """Those that go with this decision; none where it has not begun. Raises StoreError."""
        path = self._path(erase_id)
        try:
            return decode(_Planned, read_private(path, _BYTES_MAX), _BYTES_MAX).letters
        except FileNotFoundError:
            return ()
        except InvalidInput as error:
            raise StoreError(f"{path} is damaged: {error}") from error

    def keep(self, erase_id: bytes, letters: tuple[EraseLetter, ...]) -> None:
        """Durable when this returns."""
        put_private(self._path(erase_id), encode(_Planned(letters)))
        sync_folder(self._root)

    def finish(self, erase_id: bytes) -> None:
        """All were sent."""
        self._path(erase_id).unlink(missing_ok=True)
        sync_folder(self._root)

    def _path(self, erase_id: bytes) -> Path:
        return self._root / f"{erase_id.hex()}.versions"
