"""Store the extra requests that are needed to erase all versions of a record when one decision is too small.

They are saved before the first is sent. After an interruption, repeat the same decision: the requests that the chain
already has are skipped and the rest are sent, even if the first part has been carried out in the meantime.
"""

from pathlib import Path
from typing import Annotated

from msgspec import Meta

from p2pledger.custodian.erasure.rows import ErasureRows, table_of
from p2pledger.custodian.erasure.steps import EraseLetter
from p2pledger.custodian.service.database import Tables
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, encode


class _Planned(Record, frozen=True):
    letters: Annotated[tuple[EraseLetter, ...], Meta(min_length=1, max_length=limits.VERSIONS_ERASED_MAX)]


class ErasurePlans:
    """The extra erasure requests that unfinished decisions need. All calls block, and raise StoreError."""

    def __init__(self, root: Path, tables: Tables | None = None) -> None:
        """Open them in the custodian's database, as `ErasureRows` does. Raises ConfigError."""
        self._rows = ErasureRows(root, tables)

    def of(self, erase_id: bytes) -> tuple[EraseLetter, ...]:
        """Return the extra requests that an erasure decision needs, if it has been started."""
        planned = self._rows.read("versions", erase_id, _Planned)
        return () if planned is None else planned.letters

    def keep(self, erase_id: bytes, letters: tuple[EraseLetter, ...]) -> None:
        """Durably store the extra requests that an erasure decision needs to cover all versions of its records."""
        self._rows.tables.put(table_of("versions"), {erase_id: encode(_Planned(letters))})

    def finish(self, erase_id: bytes) -> None:
        """Delete the stored extra requests of an erasure decision, once all of them have been sent."""
        self._rows.tables.delete(table_of("versions"), [erase_id])
