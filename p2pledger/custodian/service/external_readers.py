"""Look up readers from other organisations, and their accesses, on the organisation's own node."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeVar, get_args

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.health import state_keys
from p2pledger.health.access.contracts import decode_access
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.identity.credentials import Credential
from p2pledger.health.identity.directory import Identity, KeyOwner, Organisation
from p2pledger.health.vocabulary import Role
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import Code, P2PLedgerError, Rejected
from p2pledger.primitives.ids import AccountKey
from p2pledger.vault.custodian_wire import AccessReply, ReaderReply, ShowAccess

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class ReaderDirectory:
    """Looks up the readers of any organisation. Every call may raise Unavailable."""

    ledger: Callable[[], LedgerClient]
    """Returns a client of the organisation's own node."""

    async def describe(self, account: AccountKey) -> ReaderReply:
        """Return a reader's identity, roles and groups. Raises Rejected with E_UNKNOWN_ACTOR or E_SUSPENDED."""
        owner = await self._value(state_keys.key_owner(account), KeyOwner)
        is_person = owner is not None and owner.kind == "identity" and owner.retired is None
        person = await self._value(state_keys.identity(owner.id), Identity) if owner is not None and is_person else None
        if person is None or person.kind == "patient":
            raise Rejected(Code.E_UNKNOWN_ACTOR, "this key does not belong to a registered reader")
        employer = await self._value(state_keys.organisation(person.organisation), Organisation)
        if person.is_suspended or employer is None or not employer.is_active:
            raise Rejected(Code.E_SUSPENDED, "this key's owner or their organisation is suspended")
        held = await self.credentials(person.did)
        groups = [group for one in held for group in one.groups]
        return ReaderReply(
            person.did,
            person.organisation,
            tuple(one.role for one in held),
            tuple(group.handle for group in groups),
            any(group.is_break_glass for group in groups),
        )

    async def access(self, request: ShowAccess) -> AccessReply:
        """Return an access request and whether it is still allowed.

        Raises Rejected(E_ROLE) if it is another reader's.
        """
        ledger = self.ledger()
        data = await ledger.current(state_keys.access(request.access_id))
        if data is None:
            return AccessReply(Code.E_NOT_FOUND, None)
        decided = decode_access(data)
        if decided.author != request.reader:
            raise Rejected(Code.E_ROLE, f"access {request.access_id.hex()} is another reader's")
        return AccessReply(await ledger.recheck_access(request.access_id), decided.request)

    async def request(self, access_id: bytes) -> AccessRequest:
        """Return the request of an access. Raises Rejected(E_NOT_FOUND)."""
        data = await self.ledger().current(state_keys.access(access_id))
        if data is None:
            raise Rejected(Code.E_NOT_FOUND, f"the chain has no access {access_id.hex()}")
        return decode_access(data).request

    async def credentials(self, did: bytes) -> list[Credential]:
        """Return a person's currently valid credentials."""
        found, failures, now_ms = dict[Role, Credential | None](), list[P2PLedgerError](), self.ledger().time.now_ms()

        async def look(role: Role) -> None:
            try:
                found[role] = await self._value(state_keys.credential(did, role), Credential)
            except P2PLedgerError as error:
                failures.append(error)

        async with trio.open_nursery() as nursery:
            for role in get_args(Role):
                nursery.start_soon(look, role)
        if failures:
            raise failures[0]
        held = (found[role] for role in get_args(Role))
        return [one for one in held if one is not None and one.is_valid(now_ms)]

    async def _value(self, key: bytes, kind: type[T]) -> T | None:
        data = await self.ledger().current(key)
        return None if data is None else decode(kind, data, limits.STATE_VALUE_BYTES_MAX)
