"""What a connection can do. `Ledger` and `Contract` of the blocking and the asyncio client have these methods.

The classes here run under trio. Receipts, rows, events and logs are verified back to the genesis.
"""

import re
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import Any, Literal, get_args

import trio

from p2pledger.client import contracts
from p2pledger.client.ledger import AccountRole, LedgerClient, Receipt, open_ledger
from p2pledger.client.verify import VerifiedLog
from p2pledger.health.access.contracts import AccessDecided
from p2pledger.health.consent.contracts import Consent, role_handle
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.vocabulary import ActorKind, RevokeReason, Role
from p2pledger.health.wire.contract_api import ROWS_MAX
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import InvalidInput, Unavailable
from p2pledger.sdk.calls import Calls, check_call_id, new_call_id
from p2pledger.sdk.events import EventStreams
from p2pledger.sdk.journal import CallJournal
from p2pledger.sdk.results import CallResult, CallStatus, RowPage
from p2pledger.sdk.target import Target
from p2pledger.wallet import consents
from p2pledger.wallet.consent_client import grant_operations
from p2pledger.wallet.consent_entries import ConsentDocument
from p2pledger.wallet.consents import Compartment, ConsentCard, Scope
from p2pledger.wallet.keyring import PersonKeys

AFTER = "([0-9a-f]{2}){7,512}"
"""The pattern of a page's `next`: its height, and the position of its last row."""
EVENTS_AT_ONCE, ROWS_AT_ONCE = 256, ROWS_MAX
NOTHING_SENSITIVE = Scope(labels=())
_HOUR = timedelta(hours=1)


class LedgerSession:
    """The methods that the blocking and the asyncio `Ledger` share."""

    def __init__(self, target: Target, client: LedgerClient, calls: Calls, streams: EventStreams) -> None:
        self.client, self.calls, self.streams = client, calls, streams
        self._person = target.person

    async def send(self, call_id: str) -> CallResult:
        """Send a prepared call, or resume an interrupted one. Raises like `Contract.call`.

        Repeating this is always safe: once the call has executed, it returns or raises the same again.
        """
        return await self.calls.send(call_id)

    async def lookup(self, call_id: str) -> CallStatus:
        """Return what has become of a call, without sending it. Raises UnknownCall if the journal has no such id."""
        return await self.calls.lookup(call_id)

    async def whoami(self) -> AccountRole:
        """Return the role and the id that this key has on the chain."""
        return await self.client.whoami()

    async def organisations(self) -> dict[str, bytes]:
        """Return the id of each organisation, by name."""
        return {name: identifier for identifier, (name, _) in (await self.client.organisations()).items()}

    async def grant_consent(
        self,
        reader: bytes | Role,
        *,
        purposes: Sequence[Purpose],
        duration: timedelta,
        kind: Literal["person", "organisation", "group"] = "person",
        compartments: Sequence[bytes] = (),
        scope: Scope = NOTHING_SENSITIVE,
        max_uses: int = 0,
    ) -> ConsentCard:
        """As a patient, permit a reader to read from now on, and return the card that the reader needs.

        `reader` is a role such as "physician", or an id of the given `kind`. No `compartments` means the whole chart.
        Sensitive records are left out unless `scope` covers them.
        """
        _require_handles(compartments)
        patient, now_ms = self._owner("grant a consent"), await self._now_ms()
        if isinstance(reader, str):
            _require_word("a role", reader, Role)
        for purpose in purposes:
            _require_word("a purpose", purpose, Purpose)
        actor: tuple[ActorKind, bytes] = ("role", role_handle(reader)) if isinstance(reader, str) else (kind, reader)
        terms, card = consents.grant_consent(
            patient,
            actor[1],
            [Compartment(handle) for handle in compartments],
            purposes,
            now_ms - self.client.founding.parameters.drift_ms,  # Our clock may be ahead of the chain's.
            now_ms + _milliseconds(duration),
            kind=actor[0],
            scope=scope,
            max_uses=max_uses,
        )
        operations = await grant_operations(self.client, ConsentDocument(terms, [*filter(None, [card.actor])]))
        try:
            await self.client.submit(*operations)
        except Unavailable as error:
            raise Unavailable(f"consent {card.consent_id.hex()} may be in force; see consents(). {error}") from error
        return card

    async def revoke_consent(self, consent_id: bytes, reason: RevokeReason = "withdrawn") -> Receipt:
        """As a patient or proxy, end a permission or lift a restriction."""
        return await self.client.submit(consents.revoke_consent(consent_id, reason))

    async def consents(self, pid: bytes | None = None) -> list[Consent]:
        """Return a patient's consents, by default one's own, including ended ones. This reply has no proof."""
        return await self.client.consents(self._patient(pid))

    async def request_access(
        self,
        patient: ConsentCard | bytes,
        *,
        purpose: Purpose,
        compartments: Sequence[bytes] = (),
        labels: Sequence[bytes] = (),
        records: int = 1,
        duration: timedelta = _HOUR,
    ) -> AccessDecided:
        """Ask for access with a consent card or a patient's id, and return the decision, which is logged either way.

        A denial is not an error: check `is_allowed`. Without `compartments`, those on the card are requested.
        """
        _require_handles([*compartments, *labels])
        _require_word("a purpose", purpose, Purpose)
        card, pid = (patient, patient.pid) if isinstance(patient, ConsentCard) else (None, patient)
        operation = consents.request_access(
            self._owner("request access"),
            self.client.founding.chain,
            pid=pid,
            compartments=compartments or (card.handles if card else ()),
            purpose=purpose,
            not_after_ms=await self._now_ms() + _milliseconds(duration),
            card=card,
            n_records=records,
            labels=labels,
        )
        return consents.decision_of((await self.client.submit(operation)).executed)

    async def log(self, pid: bytes | None = None) -> VerifiedLog:
        """Return a patient's access log, by default one's own. It is proven that no line is missing."""
        return await self.client.log(self._patient(pid))

    async def submit(self, *operations: Record) -> Receipt:
        """Submit any operations in one transaction, as `LedgerClient.submit` does."""
        return await self.client.submit(*operations)

    def _owner(self, what: str) -> PersonKeys:
        if self._person is None:
            raise InvalidInput(f"only a person can {what}: connect with wallet= and at=")
        return self._person

    def _patient(self, pid: bytes | None) -> bytes:
        return self._owner("leave out the patient's id").did if pid is None else pid

    async def _now_ms(self) -> int:
        await self.client.time.ask_again()
        return self.client.time.now_ms()


@dataclass(frozen=True, slots=True)
class ContractSession:
    """The methods of a `Contract`, which stands for the version that was deployed when it was opened."""

    _ledger: LedgerSession
    _opened: contracts.Contract

    async def call(self, action: str, /, *arguments: Any, **named: Any) -> CallResult:
        """Call an action, and return once its receipt is verified.

        Raises Declined with the author's reason, ContractUpgraded, InvalidInput for wrong arguments, OutcomeUnknown if
        the call was signed but has no receipt yet, even if nodes rejected it, and Unavailable if it was not signed.
        Rejected means that it was not signed because the key is suspended or has reached its limit of refusals.
        """
        return await self._ledger.send(await self.prepare(action, *arguments, **named))

    async def call_once(self, call_id: str, action: str, /, *arguments: Any, **named: Any) -> CallResult:
        """Call an action under an id of your own, such as an order number. This needs a `journal`.

        A repetition returns or raises what the first call did. Raises CallIdReused if the arguments differ.
        """
        if self._ledger.calls.journal.path is None:
            raise InvalidInput("call_once must remember its ids after a restart: connect with journal=FILE")
        async with self._ledger.calls.guard(check_call_id(call_id)):
            await self._prepare(call_id, action, arguments, named)
        return await self._ledger.send(call_id)

    async def prepare(self, action: str, /, *arguments: Any, **named: Any) -> str:
        """Check a call and return its new id, without sending anything. Pass the id to `Ledger.send` and `lookup`."""
        await self._prepare(call_id := new_call_id(), action, arguments, named)
        return call_id

    async def row(self, table: str, key: Any) -> Any:
        """Return the newest value under a key, or None. Both are proven. A compound key is a tuple."""
        return (await self._contract.row(table, key))[1]

    async def page(self, source: str, /, *equal: Any, after: str | None = None, limit: int = 100) -> RowPage:
        """Return up to `limit` rows of a table or an index. `equal` has values for the first parts of its key."""
        if after is not None and not re.fullmatch(AFTER, after):
            raise InvalidInput("`after` must be the `next` of the page before")
        # The height keeps a later page from being older than the one before.
        height, position = (None, None) if after is None else (int(after[:12], 16), bytes.fromhex(after[12:]))
        page = await self._contract.page(source, *equal, after=position, limit=limit, at_least=height)
        following = None if page.next is None else f"{page.height:012x}{page.next.hex()}"
        return RowPage(page.rows, page.height, following, page.is_complete)

    async def _prepare(self, call_id: str, action: str, arguments: Sequence[Any], named: dict[str, Any]) -> None:
        await self._ledger.calls.prepare(
            call_id, self._contract, lambda one: one.operation(action, *arguments, **named)
        )

    @property
    def _contract(self) -> contracts.Contract:
        return replace(self._opened, ledger=self._ledger.client)  # After a fork, the client is a new one.


@asynccontextmanager
async def open_session(target: Target, journal: CallJournal) -> AsyncIterator[LedgerSession]:
    """Open a session under trio. Connections are made on demand."""
    async with (
        open_ledger(target.founding, target.nodes, target.account, target.timeouts) as client,
        trio.open_nursery() as nursery,
    ):
        yield LedgerSession(target, client, Calls(client, journal), EventStreams(nursery, client, target.account))
        nursery.cancel_scope.cancel()


def _require_word(what: str, word: str, allowed: Any) -> None:
    if word not in get_args(allowed):
        raise InvalidInput(f"{word!r} is not {what}; choose from {', '.join(get_args(allowed))}")


def _require_handles(handles: Sequence[bytes]) -> None:
    if not all(isinstance(one, bytes) and len(one) == 16 for one in handles):
        raise InvalidInput(
            "compartments and labels are lists of 16-byte handles, which the custodian gets from "
            "'record list BATCH --compartments' and 'consent names'"
        )


def _milliseconds(duration: timedelta) -> int:
    if duration <= timedelta(0):
        raise InvalidInput("the duration must be above 0")
    return duration // timedelta(milliseconds=1)
