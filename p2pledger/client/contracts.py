"""Use a consortium's deployed contracts: propose and call them, prove and list their rows, and decode their events."""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any

from p2pledger.client.call_replay import replay
from p2pledger.client.feed import Notice
from p2pledger.client.fresh import fresh_checkpoint, fresh_state, has_operation
from p2pledger.client.ledger import LedgerClient, Receipt
from p2pledger.client.requests import FAULTS
from p2pledger.client.rows import RowPage, fetch_page
from p2pledger.contracts.arguments import encode_arguments, encode_key, with_field_names
from p2pledger.contracts.checker import check
from p2pledger.contracts.faults import Fault, Source, describe, describe_possible
from p2pledger.contracts.listing import Listing, Row
from p2pledger.contracts.parser import translate
from p2pledger.contracts.printer import to_source
from p2pledger.contracts.program import Function, Program, TableSchema
from p2pledger.contracts.values import decoder_of, stored_decoder_of
from p2pledger.contracts.words import require_words, unknown_words
from p2pledger.health.deployed import catalogue, changes, keys, proposals, readers
from p2pledger.health.deployed.calls import ContractCall, ContractEmitted
from p2pledger.health.deployed.catalogue import Deployment
from p2pledger.health.deployed.proposals import ContractProposal, ContractPropose
from p2pledger.health.identity.organisation_proposals import decode_numbers
from p2pledger.health.wire.contract_api import ROWS_MAX, GetRows
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, Declined, InvalidInput, ProofError, Refused, Rejected, refusal_of
from p2pledger.primitives.ids import Height


class ContractFault(Declined):
    """A call ended with a fault, such as a missing row. `fault` and the exception's note say where."""

    def __init__(self, reason: int, text: str, fault: Fault) -> None:
        super().__init__(reason, text)
        self.fault = fault
        self.add_note(str(fault))


class ContractUpgraded(Refused):
    """A call was refused with E_STATE, because its contract has been upgraded or retired since it was opened."""

    def __init__(self, text: str) -> None:
        super().__init__(Code.E_STATE)
        self.args = (text,)


@dataclass(frozen=True, slots=True)
class Contract:
    """One version of a deployed program. After an upgrade its calls raise ContractUpgraded; open it again."""

    ledger: LedgerClient
    name: str
    deployment: Deployment
    program: Program
    source: Source | None = None
    """The author's file, if faults are to name its lines."""

    def action(self, name: str) -> Function:
        """Look up an action, or raise InvalidInput."""
        if name not in self.program.actions:
            raise InvalidInput(
                f"{self.name} has no action {name!r}; it has: {', '.join(self.program.actions) or 'none'}"
            )
        return self.program.actions[name]

    def table(self, name: str) -> TableSchema:
        """Look up a table, or raise InvalidInput."""
        if name not in self.program.tables:
            raise InvalidInput(f"{self.name} has no table {name!r}; it has: {', '.join(self.program.tables) or 'none'}")
        return self.program.tables[name]

    def operation(self, action: str, /, *arguments: Any, **named: Any) -> ContractCall:
        """Build a call without sending it, for `LedgerClient.submit_all`. Raise InvalidInput if it cannot succeed."""
        if self.deployment.status == "retired":
            raise InvalidInput(f"{self.name} is retired and takes no more calls; its rows can still be read")
        function = self.action(action)
        encoded = encode_arguments(function, arguments, named)
        return ContractCall(self.name, self.deployment.program, action, function.steps, encoded)

    async def call(self, action: str, /, *arguments: Any, **named: Any) -> Receipt:
        """Call an action and return its proven receipt.

        Raise Declined with the author's reason if the contract refuses, its subclass ContractFault if the call faults,
        and otherwise as `LedgerClient.submit` does. A key that has had many refusals tries the call before sending it.
        """
        operation = self.operation(action, *arguments, **named)
        async with self.ledger.trials.turn(operation, self.program) as code:
            try:
                if code != Code.OK:
                    raise refusal_of(code)
                receipt = await self.ledger.submit(operation)
            except Refused as error:
                refusal = error
            else:
                self.ledger.trials.note_receipt(receipt.executed.receipt.height)
                return receipt
        raise await self.error_for(operation, refusal)

    async def error_for(self, operation: ContractCall, refusal: Refused) -> Refused:
        """Return the error to raise for a refused call of this contract, with its reason in words."""
        if isinstance(refusal, Declined):
            return await self.explain(operation, refusal)
        if refusal.code is not Code.E_STATE:
            return refusal
        change = "upgraded or retired"
        with suppress(*FAULTS):  # The refusal is certain, and matters more than the version's number.
            current = await fetch_deployment(self.ledger, self.name)
            if current is not None and current.status == "retired":
                return ContractUpgraded(f"{self.name} has been retired, so the call changed nothing")
            if current is not None and current.program != operation.program:
                change = f"upgraded to version {current.version}"
        return ContractUpgraded(f"{self.name} has been {change}, so the call changed nothing; open it again")

    async def explain(self, operation: ContractCall, declined: Declined) -> Declined:
        """Return the error to raise for a call of this contract that was declined.

        A receipt has only the number of the reason. The place of a fault is found by running the call again here, on
        the node's newest rows. If this key may not read them, or they have changed, all possible places are listed.
        """
        reason, program = declined.reason, self.program
        text = f"{self.name}: {program.reasons[reason]}"
        if not program.is_fault(reason):
            return Declined(reason, text)
        source = self.source
        if source is None:
            try:
                printed = to_source(await fetch_encoded_program(self.ledger, operation.program))
            except FAULTS:  # The refusal is certain, and matters more than its place.
                return Declined(reason, text)
            source = Source(printed, f"<contract show {self.name} --source-only>")
        aborted = await replay(self.ledger, operation, program)
        if aborted is not None and aborted.reason == reason:
            return ContractFault(reason, text, describe(aborted, program, source))
        return ContractFault(reason, text, describe_possible(reason, operation.action, program, source))

    def row_key(self, table: str, key: Any) -> bytes:
        """Return a row's state key, with which `LedgerClient.proven` fetches a proof to pass on."""
        return keys.rows(self.name) + encode_key(self.table(table), key)

    async def row(self, table: str, key: Any) -> tuple[Height, Any]:
        """Return a checkpoint's height and the row at that height, or None. Both presence and absence are proven."""
        schema = self.table(table)
        height, data = await _recent_state(self.ledger, self.row_key(table, key))
        return height, None if data is None else with_field_names(stored_decoder_of(schema.value)(data), schema.value)

    async def page(
        self, source: str, /, *equal: Any, after: bytes | None = None, limit: int = 100, at_least: int | None = None
    ) -> RowPage:
        """Return up to `limit` proven rows of a table, or of a table by one of its indexes.

        `equal` narrows the listing: it has values for the first parts of the table's key, or for the index's first
        fields. `after` is the `next` of the page before. The page is from a checkpoint of the height `at_least` or
        later. By default, the first page covers every call so far. Raise InvalidInput, Rejected or Unavailable.
        """
        listing = Listing(self.program, source, equal)
        listing.require_position(after or b"")
        if not 1 <= limit <= ROWS_MAX:
            raise InvalidInput(f"a page has 1 to {ROWS_MAX} rows, not {limit}")
        if at_least is None:
            at_least = 0 if after else await fresh_checkpoint(self.ledger)
        request = GetRows(0, self.name, source, encode(listing.equal), after or b"", limit)
        page = await fetch_page(self.ledger, request, listing, at_least)
        if not page.rows and not self.program.foreign and unknown_words(listing.words, self.program):
            current = await fetch_deployment(self.ledger, self.name)  # Nodes of release 0.4.0 do not check words.
            require_words(listing.words, self.program, lambda _: current is None or current.version > 1)
        return page

    async def rows(self, source: str, /, *equal: Any) -> AsyncGenerator[Row]:
        """Yield the rows of all pages. A row that does not change meanwhile comes exactly once from an honest node."""
        page = await self.page(source, *equal, limit=ROWS_MAX)
        while True:
            for row in page.rows:
                yield row
            if page.next is None:
                return
            page = await self.page(source, *equal, after=page.next, limit=ROWS_MAX, at_least=page.height)


@dataclass(frozen=True, slots=True)
class EventDecoder:
    """Names the fields of contracts' events from receipts or the feed, using the version that emitted each."""

    ledger: LedgerClient
    _programs: dict[bytes, Program] = field(default_factory=dict)

    async def fields(self, event: ContractEmitted) -> dict[str, Any]:
        """Return an event's fields by name."""
        if event.program not in self._programs:
            self._programs[event.program] = await fetch_program(self.ledger, event.program)
        row = self._programs[event.program].rows[event.row]
        named: dict[str, Any] = with_field_names(decoder_of(row)(event.fields), row)
        return named


async def follow_events(
    ledger: LedgerClient, name: str, notices: AsyncIterator[Notice]
) -> AsyncGenerator[tuple[Notice, str, dict[str, Any]]]:
    """Yield (notice, event's name, fields by name) for one contract, from a feed of the topic `contract`.

    Until a call's last event, `notice.next` stays at that call, so resuming there repeats events but never skips one.
    A deployment, upgrade or retirement has the name `contract-changed`, which no row of a program can have.
    """
    decoder, left = EventDecoder(ledger), 0
    async for notice in notices:
        match notice.event:
            case ContractEmitted() as event if event.name == name:
                left = (left or len(notice.item.executed.known)) - 1
                yield replace(notice, next=notice.place) if left else notice, event.row, await decoder.fields(event)
            case changes.ContractChanged() as change if change.name == name:
                yield notice, "contract-changed", {"version": change.version, "status": change.status}


async def _recent_state(ledger: LedgerClient, key: bytes) -> tuple[Height, bytes | None]:
    """Return the newest proven value. One that the node still has will do while the chain is stalled."""
    found = await ledger.state(key)
    return found if found[1] is not None and found[1] == await ledger.current(key) else await fresh_state(ledger, key)


async def fetch_encoded_program(ledger: LedgerClient, digest: bytes) -> bytes:
    """Fetch a program by its hash, which proves it even if it is newer than the last checkpoint."""
    data = (await ledger.cached_state(keys.program(digest)))[1] or await ledger.current(keys.program(digest))
    if data is None or catalogue.program_hash(data) != digest:
        raise ProofError(f"the node did not return the program {digest.hex()}; try again, or ask another node")
    return data


async def fetch_program(ledger: LedgerClient, digest: bytes) -> Program:
    """Fetch and check a program by its hash."""
    return check(await fetch_encoded_program(ledger, digest))


async def fetch_deployment(ledger: LedgerClient, name: str) -> Deployment | None:
    """Return what is deployed under a name, or None, as proven at the last checkpoint."""
    catalogue.check_name(name)
    _, data = await _recent_state(ledger, keys.deployment(name))
    return None if data is None else catalogue.decode_deployment(data)


async def list_deployments(ledger: LedgerClient) -> dict[str, Deployment]:
    """Return all deployments by name, including retired ones."""
    names = catalogue.decode_names((await _recent_state(ledger, keys.NAMES))[1])
    return {name: found for name in names if (found := await fetch_deployment(ledger, name)) is not None}


async def open_contract(ledger: LedgerClient, name: str, source: Source | None = None) -> Contract:
    """Open the current version of a contract, policy or template. Raise InvalidInput if there is none.

    The chain keeps no line numbers. Pass the author's file as `source` to have faults name its lines.
    """
    deployment = await fetch_deployment(ledger, name)
    if deployment is None:
        raise InvalidInput(f"nothing is deployed under the name {name}; see 'contract list' and 'proposal list'")
    if source is not None and catalogue.program_hash(translate(*source)) != deployment.program:
        raise InvalidInput(f"{source.file} is not the source of version {deployment.version} of {name}")
    return Contract(ledger, name, deployment, await fetch_program(ledger, deployment.program), source)


async def newest_language(ledger: LedgerClient) -> int:
    """Return the newest version of the contract language that the chain accepts."""
    return 2 if await has_operation(ledger, readers.ContractReadersSet) else 1


async def propose(ledger: LedgerClient, name: str, change: changes.Change) -> Receipt:
    """Propose a change. Raise InvalidInput with the reason, before sending anything, if it is impossible."""
    catalogue.check_name(name)
    if not await has_operation(ledger, ContractPropose):
        raise InvalidInput("contracts need protocol version 3; see 'p2pledger chain upgrade status'")
    known: dict[bytes, bytes | None] = {}
    read = check(change.program).foreign.values() if isinstance(change, changes.Deploy) else ()
    for one in sorted({name, *(foreign.contract for foreign in read)}):
        known[keys.deployment(one)] = (await _recent_state(ledger, keys.deployment(one)))[1]
        if (deployed := catalogue.deployment_of(one, known)) is not None:
            known[keys.program(deployed.program)] = await fetch_encoded_program(ledger, deployed.program)
    try:
        changes.check_change(name, change, known, await newest_language(ledger))
    except Rejected as error:
        raise InvalidInput(error.detail) from error
    return await ledger.submit(ContractPropose(name, change))


async def list_dependents(ledger: LedgerClient, name: str) -> list[str]:
    """Return the deployments that read a table of this contract, and are not retired."""
    live = {other: one for other, one in (await list_deployments(ledger)).items() if one.status != "retired"}
    programs = {other: await fetch_program(ledger, one.program) for other, one in live.items()}
    return [other for other, one in programs.items() if any(read.contract == name for read in one.foreign.values())]


async def fetch_reader_grants(ledger: LedgerClient, organisation: bytes) -> tuple[readers.ReaderGrant, ...]:
    """Return whom an organisation lets read contracts, proven and up to date. Members only."""
    return readers.decode_grants((await fresh_state(ledger, keys.readers(organisation)))[1])


async def fetch_proposal(ledger: LedgerClient, number: int) -> ContractProposal | None:
    """Return an open proposal about a deployment, or None, as proven at the last checkpoint. Members only."""
    _, data = await _recent_state(ledger, keys.proposal(number))
    return None if data is None else proposals.decode_proposal(data)


async def list_proposals(ledger: LedgerClient) -> tuple[ContractProposal, ...]:
    """Return the open proposals about deployments. Members only."""
    found = [await fetch_proposal(ledger, one) for one in decode_numbers((await ledger.state(keys.PROPOSALS))[1])]
    return tuple(proposal for proposal in found if proposal is not None)
