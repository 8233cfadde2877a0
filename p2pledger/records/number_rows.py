"""The rows that lead from the numbers in a Patient resource to its patient, where the identifier table lacks them.

That concerns the Patient resources in a vault, and those on a FHIR server whose id was imported. Unlike the identifier
table, these rows follow the resource: a number that is corrected or erased no longer leads to the patient.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.records.batch_rows import Rows

BY_VALUE, BY_PATIENT = "listed numbers", "listed numbers by patient"
IN_VAULT = "vault"
_HOLDERS_MAX = 64
"""A value that more patients have is a placeholder, and tells nobody apart."""
_PID_BYTES = 16


class ListedNumbers(Record, frozen=True):
    """What one Patient resource says."""

    source: str
    """IN_VAULT, or the identifier system of a FHIR server's ids."""
    identifiers: tuple[tuple[str, str], ...]
    born: str

    @staticmethod
    def in_vault(patient: Mapping[str, Any]) -> "ListedNumbers":
        """Read a Patient resource, without its old identifiers, which may have been given to somebody else."""
        named = patient.get("identifier")
        listed = (one for one in named if isinstance(one, dict)) if isinstance(named, list) else ()
        current = (one for one in listed if one.get("use") != "old" and one.get("value"))
        identifiers = tuple((str(one.get("system") or ""), str(one["value"])) for one in current)
        return ListedNumbers(IN_VAULT, identifiers, str(patient.get("birthDate") or "")[:10])


@dataclass(frozen=True, slots=True)
class NumberRows:
    """The listed numbers as seen through one connection. All methods raise StoreError."""

    rows: Rows

    def of(self, pid: bytes) -> tuple[ListedNumbers, ...]:
        """Return what a patient's resources list."""
        data = self.rows.get(BY_PATIENT, pid)
        return () if data is None else decode(tuple[ListedNumbers, ...], data, len(data))

    def holders(self, value: str) -> list[tuple[str, bytes]]:
        """Return the system and the patient of each listed number with this value."""
        found = ((name, pid) for pid in self._pids(value) for one in self.of(pid) for name in one.identifiers)
        return [*dict.fromkeys((name[0].removesuffix("/"), pid) for name, pid in found if name[1] == value)]

    def read_ahead(self, values: Iterable[str]) -> None:
        """Fetch the rows of these values at once, for later calls in the same transaction."""
        self.rows.get_many(BY_VALUE, map(_key, values))

    def replace(self, pid: bytes, source: str, listed: Iterable[ListedNumbers]) -> None:
        """Replace what one source lists for a patient."""
        before = self.of(pid)
        after = (*(one for one in before if one.source != source), *(one for one in listed if one.identifiers))
        if after == before:
            return
        self.rows.put(BY_PATIENT, {pid: encode(after)})
        old, new = ({value for one in some for _, value in one.identifiers} for some in (before, after))
        for value in old ^ new:
            pids = [one for one in self._pids(value) if one != pid] + [pid] * (value in new)
            self.rows.put(BY_VALUE, {_key(value): b"".join(pids[:_HOLDERS_MAX])})

    def _pids(self, value: str) -> list[bytes]:
        row = self.rows.get(BY_VALUE, _key(value)) or b""
        return [row[start : start + _PID_BYTES] for start in range(0, len(row), _PID_BYTES)]


def _key(value: str) -> bytes:
    return sha256(value.encode())[:16]
