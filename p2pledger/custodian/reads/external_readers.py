"""Look up readers from other organisations, and their accesses, on the organisation's own node."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import get_args

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.reads.deciding_state import copied_chain
from p2pledger.health import state_keys
from p2pledger.health.access.contracts import decode_access
from p2pledger.health.consent import proxies
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.identity.credentials import Credential, credentials_of
from p2pledger.health.identity.directory import Identity, identity_by_key, key_owner
from p2pledger.health.vocabulary import Role
from p2pledger.primitives.errors import Code, P2PLedgerError, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.judge.readers import reader_with_key
from p2pledger.records.wire.custodian_wire import AccessReply, ReaderReply, ShowAccess
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import NOTHING, StateView


@dataclass(frozen=True, slots=True)
class ReaderDirectory:
    """Looks up the readers of any organisation. Every call may raise Unavailable."""

    ledger: Callable[[], LedgerClient]
    """Returns a client of the organisation's own node."""

    async def describe(self, account: AccountKey) -> ReaderReply:
        """Return a reader's identity, roles and groups. Raises Rejected with E_UNKNOWN_ACTOR or E_SUSPENDED."""
        state = await self.rows_about(account)
        found, person = reader_with_key(account, self.ledger().time.now_ms(), state), identity_by_key(account, state)
        if found is Code.E_SUSPENDED:
            raise Rejected(found, "this key's owner or their organisation is suspended")
        if person is None or found is Code.E_UNKNOWN_ACTOR:
            raise Rejected(Code.E_UNKNOWN_ACTOR, "this key does not belong to a registered reader")
        if isinstance(found, Code):
            return ReaderReply(person.did, person.organisation, (), (), False)
        return ReaderReply(
            found.did, found.organisation, tuple(found.roles), tuple(found.groups), found.may_break_glass
        )

    async def rows_about(self, account: AccountKey) -> StateView:
        """Return a state with the rows that say whether this key is a reader's."""
        if (chain := await copied_chain(self.ledger())) is not None:
            return chain.state
        state = Overlay(NOTHING)
        await self._load(state, state_keys.key_owner(account))
        if (owner := key_owner(account, state)) is not None:
            await self._load(state, state_keys.identity(owner.id))
        if (person := identity_by_key(account, state)) is not None and person.kind != "patient":
            await self._load(state, state_keys.organisation(person.organisation), *_credential_keys(person.did))
        return state

    async def proxy(self, pid: bytes, account: AccountKey) -> Identity | None:
        """Return the owner of a key that may read for one of our patients now, and is not frozen as stolen."""
        if (chain := await copied_chain(self.ledger())) is None:
            raise Unavailable("only the copy of the state can judge a proxy, and it is not usable at present")
        state, now_ms = Overlay(chain.state), self.ledger().time.now_ms()
        if key_owner(account, state) is None:  # The copy lacks other members' patients.
            await self._load(state, state_keys.key_owner(account))
            if (owner := key_owner(account, state)) is not None:
                await self._load(state, state_keys.identity(owner.id), state_keys.guardianship(owner.id))
        if proxies.acting(pid, account, "read", now_ms, state) is None or proxies.is_frozen_key(account, now_ms, state):
            return None
        return identity_by_key(account, state)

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

    async def has_cosigned(self, colleague: AccountKey, access_id: bytes) -> bool:
        """Return whether the chain has a colleague's signature on an access."""
        data = await self.ledger().current(state_keys.access(access_id))
        return data is not None and colleague in decode_access(data).cosigners

    async def credentials(self, did: bytes) -> list[Credential]:
        """Return a person's currently valid credentials."""
        chain, asked = await copied_chain(self.ledger()), Overlay(NOTHING)
        if chain is None:
            await self._load(asked, *_credential_keys(did))
        held = credentials_of(did, asked if chain is None else chain.state)
        return [one for one in held if one.is_valid(self.ledger().time.now_ms())]

    async def _load(self, state: Overlay, *keys: bytes) -> None:
        failures = list[P2PLedgerError]()

        async def load(key: bytes) -> None:
            try:
                state.apply({key: await self.ledger().current(key)})
            except P2PLedgerError as error:
                failures.append(error)

        async with trio.open_nursery() as nursery:
            for key in keys:
                nursery.start_soon(load, key)
        if failures:
            raise failures[0]


def _credential_keys(did: bytes) -> list[bytes]:
    return [state_keys.credential(did, role) for role in get_args(Role)]
