"""Use a consortium's deployed contracts: propose them, call them, prove their rows and decode their events."""

from collections.abc import AsyncGenerator, AsyncIterator
from dataclasses import dataclass, field, replace
from typing import Any

from p2pledger.client.feed import Notice
from p2pledger.client.fresh import fresh_state, has_operation
from p2pledger.client.ledger import LedgerClient, Receipt
from p2pledger.contracts.arguments import encode_arguments, encode_key, with_field_names
from p2pledger.contracts.checker import check
from p2pledger.contracts.program import Function, Program, TableSchema
from p2pledger.contracts.values import decoder_of
from p2pledger.health.deployed import catalogue, changes, keys, proposals
from p2pledger.health.deployed.calls import ContractCall, ContractEmitted
from p2pledger.health.deployed.catalogue import Deployment
from p2pledger.health.deployed.proposals import ContractProposal, ContractPropose
from p2pledger.health.identity.organisation_proposals import decode_numbers
from p2pledger.primitives.errors import Declined, InvalidInput, ProofError, Rejected
from p2pledger.primitives.ids import Height

"""How long to wait for a checkpoint that proves a recent change, before returning the value at the last one."""


@dataclass(frozen=True, slots=True)
class Contract:
    """One version of a deployed program. After an upgrade its calls are refused with E_STATE; open it again."""

    ledger: LedgerClient
    name: str
    deployment: Deployment
    program: Program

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

        Raise Declined with the author's reason if the contract refuses, and otherwise as `LedgerClient.submit` does.
        """
        try:
            return await self.ledger.submit(self.operation(action, *arguments, **named))
        except Declined as declined:
            raise Declined(declined.reason, f"{self.name}: {self.program.reasons[declined.reason]}") from None

    def row_key(self, table: str, key: Any) -> bytes:
        """Return a row's state key, with which `LedgerClient.proven` fetches a proof to pass on."""
        return keys.rows(self.name) + encode_key(self.table(table), key)

    async def row(self, table: str, key: Any) -> tuple[Height, Any]:
        """Return a checkpoint's height and the row at that height, or None. Both presence and absence are proven."""
        schema = self.table(table)
        height, data = await _recent_state(self.ledger, self.row_key(table, key))
        return height, None if data is None else with_field_names(schema.decode(data), schema.value)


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
        return dict(zip(row.fields, decoder_of(row)(event.fields), strict=True))


async def follow_events(
    ledger: LedgerClient, name: str, notices: AsyncIterator[Notice]
) -> AsyncGenerator[tuple[Notice, str, dict[str, Any]], None]:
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


async def open_contract(ledger: LedgerClient, name: str) -> Contract:
    """Open the current version of a contract, policy or template. Raise InvalidInput if there is none."""
    deployment = await fetch_deployment(ledger, name)
    if deployment is None:
        raise InvalidInput(f"nothing is deployed under the name {name}; see 'contract list' and 'proposal list'")
    return Contract(ledger, name, deployment, await fetch_program(ledger, deployment.program))


async def propose(ledger: LedgerClient, name: str, change: changes.Change) -> Receipt:
    """Propose a change. Raise InvalidInput with the reason, before sending anything, if it is impossible."""
    catalogue.check_name(name)
    if not await has_operation(ledger, ContractPropose):
        raise InvalidInput("contracts need protocol version 3; see 'p2pledger chain upgrade status'")
    known = {keys.deployment(name): (await _recent_state(ledger, keys.deployment(name)))[1]}
    if (before := catalogue.deployment_of(name, known)) is not None:
        known[keys.program(before.program)] = await fetch_encoded_program(ledger, before.program)
    try:
        changes.check_change(name, change, known)
    except Rejected as error:
        raise InvalidInput(error.detail) from error
    return await ledger.submit(ContractPropose(name, change))


async def fetch_proposal(ledger: LedgerClient, number: int) -> ContractProposal | None:
    """Return an open proposal about a deployment, or None, as proven at the last checkpoint. Members only."""
    _, data = await _recent_state(ledger, keys.proposal(number))
    return None if data is None else proposals.decode_proposal(data)


async def list_proposals(ledger: LedgerClient) -> tuple[ContractProposal, ...]:
    """Return the open proposals about deployments. Members only."""
    found = [await fetch_proposal(ledger, one) for one in decode_numbers((await ledger.state(keys.PROPOSALS))[1])]
    return tuple(proposal for proposal in found if proposal is not None)
