"""What the consoles need of a member's home."""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import lru_cache
from hashlib import blake2b
from pathlib import Path

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.service.patient_index import PeopleTable
from p2pledger.custodian.service.staff import LIST_BYTES_MAX
from p2pledger.custodian.service.staff_list import ListedPerson, read_staff
from p2pledger.health import state_keys
from p2pledger.health.identity.directory import Identity
from p2pledger.node.home.home import read_bounded
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, InvalidInput, Rejected, Unavailable
from p2pledger.primitives.text import text_of
from p2pledger.wallet.keyring import Custodian, OrganisationWallet

_read_once = lru_cache(maxsize=1)(read_staff)


@dataclass(frozen=True, slots=True)
class Employer:
    """One house."""

    ledger: Callable[[], LedgerClient]
    """In the house's name, through its own node."""
    wallet: Callable[[], OrganisationWallet]
    """Its account key may be replaced at any time."""
    tables: Tables
    staff_list: Path
    people: str = ""
    """The system of patients' numbers in the table of identifiers."""

    async def staff(self) -> Mapping[str, ListedPerson | None]:
        """The staff list as it is now. Raises Unavailable."""

        def read() -> Mapping[str, ListedPerson | None]:
            data = read_bounded(self.staff_list, LIST_BYTES_MAX)
            return _read_once(text_of(data, str(self.staff_list), LIST_BYTES_MAX))

        try:
            return await trio.to_thread.run_sync(read)
        except (InvalidInput, OSError) as error:
            raise Unavailable(f"the staff list {self.staff_list.name} cannot be read now") from error

    async def employee(self, subject: str) -> ListedPerson | None:
        """Whom the list has with a role, while the employment lasts. Raises Unavailable."""
        found = (await self.staff()).get(subject)
        return found if found is not None and found.works_at(self.ledger().time.now_ms()) else None

    async def identity(self, did: bytes) -> Identity | None:
        """As the house's own node says."""
        data = await self.ledger().current(state_keys.identity(did))
        return None if data is None else decode(Identity, data, limits.STATE_VALUE_BYTES_MAX)

    async def patient(self, text: str) -> Identity:
        """By number, `SYSTEM|VALUE` or pid. Raises Rejected(E_NOT_FOUND)."""
        system, bar, value = text.strip().rpartition("|")
        person = await trio.to_thread.run_sync(PeopleTable(self.tables).find, system if bar else self.people, value)
        digits = value.replace(" ", "")
        pid = person.pid if person else bytes.fromhex(digits) if re.fullmatch("[0-9a-fA-F]{32}", digits) else None
        found = None if pid is None else await self.identity(pid)
        if found is None or found.kind != "patient":
            raise Rejected(Code.E_NOT_FOUND, "no patient has this number or id")
        return found


def console_key(custodian: Custodian) -> SigningKey:
    """By which vault services know this house's consoles. It outlasts a rotation of the account key."""
    return SigningKey(blake2b(b"consoles", key=custodian.handle_key, digest_size=32, person=b"p2pl/console/1").digest())
