"""A writer's deposit of one-time secrets: show each validator its boxes, and wait until enough have acknowledged them.

1. The batch is on the chain, committed to with the capsules' hashes.
2. Every validator that has not acknowledged all of them is shown all capsules with their leaves, at the same time. Each
   says at once which of its shares are no good, and acknowledges the others on the chain.
3. The writer reads the acknowledgements from proven state. Before t of them nobody can be given a record.

Nothing of this is remembered here: whoever was interrupted does it again, and what is acknowledged already stays so.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.links import Node
from p2pledger.client.plurals import counted
from p2pledger.client.threshold_keys import deposit_table
from p2pledger.health import state_keys
from p2pledger.health.key_release import deposits
from p2pledger.health.key_release.deposits import DepositTable, indices_of
from p2pledger.health.key_release.policy import RecordOpening
from p2pledger.network.api import Deposit, DepositReply
from p2pledger.primitives.errors import Code, InvalidInput, PeerFault, ProofError, Unavailable
from p2pledger.records.openings import portions, secret_of
from p2pledger.records.vault import Vault
from p2pledger.threshold.one_time import ONE_TIME_EPOCH

_FAULTS = (Unavailable, PeerFault, ProofError, InvalidInput, trio.TooSlowError)
WAIT_S = 60.0
"""For enough acknowledgements to be proven."""
STRAGGLERS_S = 3.0
"""For the others, once enough are."""
POLL_S = 0.2
_ID = 0


@dataclass(frozen=True, slots=True)
class Custody:
    """What one member of the table has of a batch."""

    validator: bytes
    organisation: str
    acknowledged: int
    """Records, as the chain has it."""
    reason: str
    """Why not all; empty where it is all of them."""


@dataclass(frozen=True, slots=True)
class Deposited:
    """How a deposit stands, as a checkpoint proves it."""

    batch_id: bytes
    records: int
    threshold: int
    custody: tuple[Custody, ...]
    """One for each member of the table, in its order."""
    open: int
    """Records that fewer than t have acknowledged: nobody can be given them."""


@dataclass(slots=True)
class _Heard:
    """What the validators have said at the door, by their ids."""

    bad: dict[bytes, int] = field(default_factory=dict)
    silent: dict[bytes, str] = field(default_factory=dict)
    accepted: set[bytes] = field(default_factory=set)


def with_one_time_secrets(vault: Vault, batches: Iterable[bytes]) -> list[bytes]:
    """Those of these batches that are to be deposited: a chart may have others beside them."""
    manifests = map(vault.manifest, batches)
    return [
        one.batch_id
        for one in manifests
        if one.key_epoch == ONE_TIME_EPOCH and any(entry.capsule is not None for entry in one.entries)
    ]


async def undeposited(ledger: LedgerClient, vault: Vault, batches: Iterable[bytes]) -> list[bytes]:
    """Those of these batches with records that too few validators have acknowledged, as an interruption leaves them."""
    found = []
    for batch_id in await trio.to_thread.run_sync(with_one_time_secrets, vault, batches):
        openings = await trio.to_thread.run_sync(vault.openings, batch_id)
        table = await deposit_table(ledger, secret_of(openings[0])[1])
        indices = {opening.proof.leaf.index for opening in openings}
        if _open(await _acknowledged(ledger, table, batch_id), indices, table.threshold):
            found.append(batch_id)
    return found


async def deposit(ledger: LedgerClient, vault: Vault, batch_id: bytes, wait_s: float = WAIT_S) -> Deposited:
    """Deposit all records of a kept batch that is on the chain; as the custodian or the author.

    Raises InvalidInput for a batch without one-time secrets, Unavailable where no checkpoint proves its table yet, and
    what `LedgerClient.state` raises. Too few acknowledgements are no error here: `Deposited.open` counts.
    """
    openings = await trio.to_thread.run_sync(vault.openings, batch_id)
    if not openings or openings[0].key_epoch != ONE_TIME_EPOCH:
        raise InvalidInput(f"batch {batch_id.hex()} has no one-time secrets: there is nothing to deposit")
    table = await deposit_table(ledger, secret_of(openings[0])[1])
    said = await _acknowledged(ledger, table, batch_id)
    heard = await _show(ledger, table, openings, {one for one in said if len(said[one]) < len(openings)})
    return await _awaited(ledger, table, openings, heard, wait_s)


async def _show(
    ledger: LedgerClient, table: DepositTable, openings: Sequence[RecordOpening], lacking: Collection[bytes]
) -> _Heard:
    """All portions to the nodes of all validators that lack some, each node for itself."""
    heard = _Heard()
    validators = {seat.node: seat.id for seat in ledger.epochs.charters.seats if seat.id in lacking}
    heard.silent.update(dict.fromkeys(table.holders, "no node of it is known here"))

    async def show(node: Node, validator: bytes) -> None:
        bad = 0
        try:
            for places in portions(openings):
                question = Deposit(_ID, tuple(openings[place] for place in places))
                reply = await ledger.ask_one(node, question, DepositReply)
                if reply.validator != validator:
                    raise PeerFault(node.key, f"answers for validator {reply.validator.hex()}, which is not its own")
                bad += len(reply.bad)
        except _FAULTS as error:
            late = isinstance(error, trio.TooSlowError)
            heard.silent[validator] = "no answer in time" if late else str(error)
            return
        del heard.silent[validator]
        heard.accepted.add(validator)
        heard.bad[validator] = bad

    async with trio.open_nursery() as nursery:
        for node in ledger.nodes:
            validator = validators.get(node.key)
            if validator is not None:
                nursery.start_soon(show, node, validator)
    return heard


async def _awaited(
    ledger: LedgerClient, table: DepositTable, openings: Sequence[RecordOpening], heard: _Heard, wait_s: float
) -> Deposited:
    """What is proven once all have acknowledged who said that they would, or t have and the others take their time."""
    batch_id, indices = openings[0].batch_id, {opening.proof.leaf.index for opening in openings}
    said = await _acknowledged(ledger, table, batch_id)
    with trio.move_on_after(wait_s) as waiting:
        while any(len(said[one]) < len(indices) - heard.bad[one] for one in heard.accepted):
            if not _open(said, indices, table.threshold):
                waiting.deadline = min(waiting.deadline, trio.current_time() + STRAGGLERS_S)
            await trio.sleep(POLL_S)
            said = await _acknowledged(ledger, table, batch_id)
    await ledger.know_names()
    names = ledger.epochs.names
    custody = tuple(
        Custody(one, names.get(one, one.hex()), len(said[one]), _reason(one, len(indices - said[one]), heard))
        for one in table.holders
    )
    return Deposited(batch_id, len(indices), table.threshold, custody, _open(said, indices, table.threshold))


async def _acknowledged(ledger: LedgerClient, table: DepositTable, batch_id: bytes) -> dict[bytes, set[int]]:
    """By member of the table, the records that it has acknowledged at the last checkpoint."""
    found: dict[bytes, set[int]] = {}
    for validator in table.holders:
        _, data = await ledger.state(state_keys.deposited(batch_id, validator))
        said = None if data is None else deposits.decode_deposited(data)
        is_same = said is not None and said.table == table.number
        found[validator] = set(indices_of(said.records)) if said is not None and is_same else set()
    return found


def _open(said: dict[bytes, set[int]], indices: set[int], threshold: int) -> int:
    return sum(sum(index in own for own in said.values()) < threshold for index in indices)


def _reason(validator: bytes, missing: int, heard: _Heard) -> str:
    if not missing:
        return ""
    if validator in heard.silent:
        return heard.silent[validator]
    if heard.bad.get(validator):
        return f"its shares of {counted(heard.bad[validator], 'record')} do not fit"
    return "took them, and the chain has no acknowledgement yet"


def demand_enough(done: Deposited) -> None:
    """Raises Unavailable naming who is missing and why, unless every record can be given to a reader."""
    if done.open:
        missing = "; ".join(f"{one.organisation}: {one.reason}" for one in done.custody if one.reason)
        raise Unavailable(
            f"{Code.E_DEAL.name}: {done.open} of {counted(done.records, 'record')} of batch {done.batch_id.hex()} "
            f"{'is' if done.records == 1 else 'are'} not acknowledged by {done.threshold} validators yet; {missing}; "
            f"go on with: p2pledger record deposit {done.batch_id.hex()}"
        )
