"""Deposit a batch's one-time secrets with the validators, and wait until enough of them have acknowledged.

1. The batch is already on the chain, and commits to the hashes of its capsules.
2. The writer sends all capsules with their leaves, concurrently, to every validator that has not acknowledged them all.
   Each validator replies at once with the shares that are invalid, and acknowledges the others on the chain.
3. The writer reads the acknowledgements from proven state. A record cannot be released to a reader until the threshold
   of validators has acknowledged it.

This module keeps no state. After an interruption, deposit again; what was acknowledged stays acknowledged.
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
from p2pledger.health.threshold.one_time import ONE_TIME_EPOCH
from p2pledger.health.wire.api import Deposit, DepositReply
from p2pledger.primitives.errors import Code, InvalidInput, PeerFault, ProofError, Unavailable
from p2pledger.records.openings import portions, secret_of
from p2pledger.records.vault import Vault

_FAULTS = (Unavailable, PeerFault, ProofError, InvalidInput, trio.TooSlowError)
WAIT_S = 60.0
"""How long to wait until enough acknowledgements are proven."""
STRAGGLERS_S = 3.0
"""How long to wait for the remaining validators once enough have acknowledged."""
POLL_S = 0.2
_ID = 0


@dataclass(frozen=True, slots=True)
class ValidatorDeposit:
    """For how many records of a batch one validator has acknowledged its key shares."""

    validator: bytes
    organisation: str
    acknowledged: int
    """The number of records that the validator has acknowledged, according to the chain."""
    reason: str
    """Why the validator has not acknowledged all records, or "" if it has."""


@dataclass(frozen=True, slots=True)
class Deposited:
    """How far the validators have acknowledged their key shares for a batch, as proven at a checkpoint."""

    batch_id: bytes
    records: int
    threshold: int
    custody: tuple[ValidatorDeposit, ...]
    """The acknowledgements of each validator in the deposit table, in the table's order."""
    open: int
    """The number of records that too few validators have acknowledged, so that no reader can be given them."""


@dataclass(slots=True)
class _Replies:
    """The validators' immediate replies to a deposit, by validator id."""

    bad: dict[bytes, int] = field(default_factory=dict)
    silent: dict[bytes, str] = field(default_factory=dict)
    accepted: set[bytes] = field(default_factory=set)


def with_one_time_secrets(vault: Vault, batches: Iterable[bytes]) -> list[bytes]:
    """Return those batches that use one-time secrets and therefore need a deposit."""
    manifests = map(vault.manifest, batches)
    return [
        one.batch_id
        for one in manifests
        if one.key_epoch == ONE_TIME_EPOCH and any(entry.capsule is not None for entry in one.entries)
    ]


async def undeposited(ledger: LedgerClient, vault: Vault, batches: Iterable[bytes]) -> list[bytes]:
    """Return the batches in which too few validators have acknowledged their key shares for some record.

    This happens when a deposit is interrupted.
    """
    found = []
    for batch_id in await trio.to_thread.run_sync(with_one_time_secrets, vault, batches):
        openings = await trio.to_thread.run_sync(vault.openings, batch_id)
        table = await deposit_table(ledger, secret_of(openings[0])[1])
        indices = {opening.proof.leaf.index for opening in openings}
        if _count_below_threshold(await _acknowledged(ledger, table, batch_id), indices, table.threshold):
            found.append(batch_id)
    return found


async def deposit(ledger: LedgerClient, vault: Vault, batch_id: bytes, wait_s: float = WAIT_S) -> Deposited:
    """Deposit all records of a batch that is in the vault and on the chain. Call it as custodian or author.

    Raises InvalidInput for a batch without one-time secrets, Unavailable if no checkpoint proves its deposit table yet,
    and what `LedgerClient.state` raises. Too few acknowledgements are not an error here; check `Deposited.open`.
    """
    openings = await trio.to_thread.run_sync(vault.openings, batch_id)
    if not openings or openings[0].key_epoch != ONE_TIME_EPOCH:
        raise InvalidInput(f"batch {batch_id.hex()} has no one-time secrets: there is nothing to deposit")
    table = await deposit_table(ledger, secret_of(openings[0])[1])
    said = await _acknowledged(ledger, table, batch_id)
    heard = await _send_capsules(ledger, table, openings, {one for one in said if len(said[one]) < len(openings)})
    return await _wait_for_acknowledgements(ledger, table, openings, heard, wait_s)


async def _send_capsules(
    ledger: LedgerClient, table: DepositTable, openings: Sequence[RecordOpening], lacking: Collection[bytes]
) -> _Replies:
    """Send all capsules to each validator in `lacking`, concurrently, and collect the replies."""
    heard = _Replies()
    validators = {seat.node: seat.id for seat in ledger.epochs.charters.seats if seat.id in lacking}
    heard.silent.update(dict.fromkeys(table.holders, "the address of its node is unknown"))

    async def show(node: Node, validator: bytes) -> None:
        bad = 0
        try:
            for places in portions(openings):
                question = Deposit(_ID, tuple(openings[place] for place in places))
                reply = await ledger.ask_one(node, question, DepositReply)
                if reply.validator != validator:
                    raise PeerFault(
                        node.key, f"replied on behalf of validator {reply.validator.hex()}, which is not its own"
                    )
                bad += len(reply.bad)
        except _FAULTS as error:
            late = isinstance(error, trio.TooSlowError)
            heard.silent[validator] = "no answer in time" if late else str(error)
            return
        del heard.silent[validator]
        heard.accepted.add(validator)
        heard.bad[validator] = bad

    if validators.keys() - {node.key for node in ledger.share_nodes}:
        await ledger.find_validators()
    async with trio.open_nursery() as nursery:
        for node in ledger.share_nodes:
            validator = validators.get(node.key)
            if validator is not None:
                nursery.start_soon(show, node, validator)
    return heard


async def _wait_for_acknowledgements(
    ledger: LedgerClient, table: DepositTable, openings: Sequence[RecordOpening], heard: _Replies, wait_s: float
) -> Deposited:
    """Wait until every validator that accepted its shares has acknowledged them, and return what is proven.

    Once the threshold is reached, the others get only `STRAGGLERS_S` more.
    """
    batch_id, indices = openings[0].batch_id, {opening.proof.leaf.index for opening in openings}
    said = await _acknowledged(ledger, table, batch_id)
    with trio.move_on_after(wait_s) as waiting:
        while any(len(said[one]) < len(indices) - heard.bad[one] for one in heard.accepted):
            if not _count_below_threshold(said, indices, table.threshold):
                waiting.deadline = min(waiting.deadline, trio.current_time() + STRAGGLERS_S)
            await trio.sleep(POLL_S)
            said = await _acknowledged(ledger, table, batch_id)
    await ledger.load_member_names()
    names = ledger.epochs.names
    custody = tuple(
        ValidatorDeposit(one, names.get(one, one.hex()), len(said[one]), _reason(one, len(indices - said[one]), heard))
        for one in table.holders
    )
    return Deposited(
        batch_id, len(indices), table.threshold, custody, _count_below_threshold(said, indices, table.threshold)
    )


async def _acknowledged(ledger: LedgerClient, table: DepositTable, batch_id: bytes) -> dict[bytes, set[int]]:
    """Return, for each validator in the table, the records that it had acknowledged at the last checkpoint."""
    found: dict[bytes, set[int]] = {}
    for validator in table.holders:
        _, data = await ledger.state(state_keys.deposited(batch_id, validator))
        said = None if data is None else deposits.decode_deposited(data)
        is_same = said is not None and said.table == table.number
        found[validator] = set(indices_of(said.records)) if said is not None and is_same else set()
    return found


def _count_below_threshold(said: dict[bytes, set[int]], indices: set[int], threshold: int) -> int:
    return sum(sum(index in own for own in said.values()) < threshold for index in indices)


def _reason(validator: bytes, missing: int, heard: _Replies) -> str:
    if not missing:
        return ""
    if validator in heard.silent:
        return heard.silent[validator]
    if heard.bad.get(validator):
        return f"its shares of {counted(heard.bad[validator], 'record')} do not fit"
    return "accepted its shares, but the chain has no acknowledgement yet"


def demand_enough(done: Deposited) -> None:
    """Check that enough validators have acknowledged their key shares for every record of a deposited batch.

    Raises Unavailable, naming the validators that have not and the reason for each.
    """
    if done.open:
        missing = "; ".join(f"{one.organisation}: {one.reason}" for one in done.custody if one.reason)
        raise Unavailable(
            f"{Code.E_DEAL.name}: {done.open} of {counted(done.records, 'record')} of batch {done.batch_id.hex()} "
            f"{'is' if done.records == 1 else 'are'} not acknowledged by {done.threshold} validators yet; {missing}; "
            f"to continue, run: p2pledger record deposit {done.batch_id.hex()}"
        )
