"""Remember the identifiers that an admission message has taken back from a patient.

Her Patient resource may go on listing such a number, which is probably somebody else's, and may even bring it back into
the identifier table. It must not find a chart at another hospital.
"""

from collections.abc import Collection
from dataclasses import dataclass

from p2pledger.custodian.patients.index import Identifier
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Rows
from p2pledger.primitives.codec import decode, encode

TABLE = "retracted identifiers"
_KEPT_MAX = 64


@dataclass(frozen=True, slots=True)
class RetractionRows:
    """The retracted identifiers, inside one database transaction."""

    rows: Rows

    def of(self, pid: bytes) -> tuple[Identifier, ...]:
        """Return the identifiers that a patient is known not to have."""
        data = self.rows.get(TABLE, pid)
        return () if data is None else decode(tuple[tuple[str, str], ...], data, ROW_BYTES_MAX)

    def update(self, pid: bytes, retracted: Collection[Identifier], stated: Collection[Identifier]) -> None:
        """Note the identifiers that a message takes back, and forget those that it states again."""
        earlier = self.of(pid)
        current = tuple(one for one in dict.fromkeys((*earlier, *retracted)) if one not in stated)[-_KEPT_MAX:]
        if current != earlier:
            self.rows.put(TABLE, {pid: encode(current)})
