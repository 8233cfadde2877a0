"""Keep the proxy registrations, and ends of them, that await a second organisation.

The chain wants both organisations' signatures on one transaction, which names its sender's next nonce and so cannot
wait for a person. The custodian's desk therefore stores only the operation. When the witness's clerk approves it, the
witness builds the transaction, and the custodian's service cosigns it at once.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal, assert_never

import trio
from msgspec.structs import replace

from p2pledger.client.drafts import Draft
from p2pledger.client.encryption import seal_to
from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.health import state_keys
from p2pledger.health.consent.proxies import ProxyRevoke, decode_proxy
from p2pledger.health.identity.directory import Organisation
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import Bytes16
from p2pledger.primitives.limits import STATE_VALUE_BYTES_MAX
from p2pledger.records.wire.proxy_wire import (
    CosignProxyChange,
    DeclineProxyChange,
    ListProxyChanges,
    ProxyChange,
    ProxyChangesReply,
    ProxySignatureReply,
    WitnessRequest,
)
from p2pledger.records.wire.wire import Answer, Done
from p2pledger.wallet.keyring import OrganisationWallet

TABLE = "proxy changes"
CHANGES_MAX = 5_000
"""The most changes that have not expired. Each listing reads all of them."""

ChangeState = Literal["waiting", "declined", "done", "overtaken"]
"""A change is overtaken if the appointment has been changed in another way, before or after the witness signed."""


class StoredChange(Record, frozen=True):
    """A change, with the organisation that is to witness it."""

    change: ProxyChange
    witness: Bytes16
    before: bytes | None
    """The proxy's state value when the desk asked. A change is void once that differs, so it cannot be replayed."""
    is_declined: bool = False


async def organisation_of(ledger: LedgerClient, organisation: bytes) -> Organisation:
    """Return an active member, according to our own node. Raises Rejected(E_NOT_FOUND) or Unavailable."""
    data = await ledger.current(state_keys.organisation(organisation))
    found = None if data is None else decode(Organisation, data, STATE_VALUE_BYTES_MAX)
    if found is None or not found.is_active:
        raise Rejected(Code.E_NOT_FOUND, f"{organisation.hex()} is not an active member")
    return found


@dataclass(frozen=True, slots=True)
class ProxyChanges:
    """The changes that one custodian's desk has asked for. Every call may raise Unavailable or StoreError."""

    tables: Tables
    ledger: Callable[[], LedgerClient]
    wallet: Callable[[], OrganisationWallet]

    async def add(self, stored: StoredChange) -> None:
        """Store a change in place of any earlier one for the same two people. Raises InvalidInput at the limit."""
        now_ms, every = self.ledger().time.now_ms(), await self._all()
        stale = [one.change.id for one in every if one.change.expires_ms <= now_ms or _key(one) == _key(stored)]
        if len(every) - len(stale) >= CHANGES_MAX:
            raise InvalidInput(f"the desk has made {CHANGES_MAX} such requests lately; wait until some expire")
        await trio.to_thread.run_sync(self._write, stale, [stored])

    async def withdraw(self, change_id: bytes) -> None:
        """Delete a change, so that it is not cosigned."""
        await trio.to_thread.run_sync(self._write, [change_id], [])

    async def of_patient(self, pid: bytes) -> list[tuple[StoredChange, ChangeState]]:
        """Return a patient's changes that have not expired, each with its state."""
        return [(one, await self._state(one)) for one in await self._unexpired() if one.change.operation.pid == pid]

    async def answer(self, request: WitnessRequest) -> Answer:
        """Answer the staff server of a witness. Raises Rejected or InvalidInput."""
        match request:
            case ListProxyChanges():
                witness = await organisation_of(self.ledger(), request.witness)
                asked = [one for one in await self._unexpired() if one.witness == request.witness]
                waiting = [one.change for one in asked if await self._state(one) == "waiting"]
                return ProxyChangesReply(seal_to(witness.box, encode(waiting)))
            case CosignProxyChange():
                return await self._cosign(await self._waiting(request.id), Draft.load(request.draft))
            case DeclineProxyChange():
                declined = replace(await self._waiting(request.id), is_declined=True)
                await trio.to_thread.run_sync(self._write, [], [declined])
                return Done()
        assert_never(request)

    async def _cosign(self, stored: StoredChange, draft: Draft) -> ProxySignatureReply:
        witness, own = await organisation_of(self.ledger(), stored.witness), self.wallet().account
        is_by_witness = draft.signers == (witness.account, own.public) and witness.account in draft.signatures
        if not is_by_witness or draft.operations != (stored.change.operation,):
            raise Rejected(Code.E_ROLE, "the organisation only cosigns what its desk asked for, once the witness has")
        return ProxySignatureReply(own.sign(draft.body_bytes))

    async def _waiting(self, change_id: bytes) -> StoredChange:
        found = next((one for one in await self._unexpired() if one.change.id == change_id), None)
        if found is None or await self._state(found) != "waiting":
            raise Rejected(Code.E_NOT_FOUND, "this request has been answered or withdrawn, or has expired")
        return found

    async def _state(self, stored: StoredChange) -> ChangeState:
        data, operation = await self.ledger().current(_key(stored)), stored.change.operation
        if data is None or data == stored.before:
            return "declined" if stored.is_declined else "waiting"
        proxy = decode_proxy(data)
        if isinstance(operation, ProxyRevoke):
            return "overtaken" if proxy.ended is None else "done"
        return "done" if proxy.ended is None and proxy.terms == operation else "overtaken"

    async def _unexpired(self) -> list[StoredChange]:
        now_ms = self.ledger().time.now_ms()
        return [one for one in await self._all() if now_ms < one.change.expires_ms]

    async def _all(self) -> list[StoredChange]:
        rows = await trio.to_thread.run_sync(lambda: [*self.tables.all(TABLE)])
        found = (decode(StoredChange, data, ROW_BYTES_MAX) for _, data in rows)
        return sorted(found, key=lambda one: one.change.expires_ms)

    def _write(self, deleted: list[bytes], stored: list[StoredChange]) -> None:
        with self.tables.transaction() as rows:
            rows.delete(TABLE, deleted)
            rows.put(TABLE, {one.change.id: encode(one) for one in stored})


def _key(stored: StoredChange) -> bytes:
    """Return the state key of the appointment that a change is about."""
    return state_keys.proxy(stored.change.operation.pid, stored.change.operation.proxy)
