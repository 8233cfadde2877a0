"""Keep the registrations of people who first sign in while the database is down, and store them when it is back.

Only a stored registration is suspended when its owner leaves. All calls block, and raise StoreError.
"""

from dataclasses import dataclass

from p2pledger.custodian.access_log import spool
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.custodian.staff.account_rows import AccountRows
from p2pledger.custodian.staff.identity_rows import Enrolled
from p2pledger.primitives.codec import decode, encode

_KIND: spool.Kind = "staff registrations"


@dataclass(frozen=True, slots=True)
class SpooledStaff:
    """The registrations that only this machine knows."""

    tables: Tables

    def add(self, subject: str, person: Enrolled) -> None:
        """Durably keep a person's newest state."""
        self.tables.local.queue(_KIND).append([encode((subject, person))])

    def get(self, subject: str) -> Enrolled | None:
        """Return a person's newest state, if it is still in the spool."""
        return dict(map(_decoded, spool.items(self.tables, _KIND))).get(subject)

    def store_spooled(self) -> None:
        """Move all registrations to the database."""
        spool.drain(self.tables, _KIND, self._store)

    def _store(self, item: bytes) -> None:
        subject, person = _decoded(item)
        newest = self.get(subject)
        with self.tables.transaction() as rows:
            AccountRows(rows).add_late_enrolment(subject, newest if newest and newest.did == person.did else person)


def _decoded(item: bytes) -> tuple[str, Enrolled]:
    return decode(tuple[str, Enrolled], item, ROW_BYTES_MAX)
