"""Check a deposit of one-time secrets: do the capsules belong to records on the chain, and are our shares valid?

Each validator decides alone, from its own final state. Only the batch's custodian or author may deposit: nobody else
has a reason to, and decrypting shares costs time.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from p2pledger.health.identity import directory
from p2pledger.health.key_release import deposits
from p2pledger.health.key_release.deposits import DepositTable
from p2pledger.health.key_release.policy import RecordOpening, label_of
from p2pledger.health.records import batches, erasure
from p2pledger.health.records.batches import RecordedBatch
from p2pledger.health.records.commitments import RecordRef, check_record
from p2pledger.health.threshold.capsule import Label
from p2pledger.health.threshold.key_release import ShareHolder
from p2pledger.health.threshold.one_time import ONE_TIME_EPOCH, read_capsule
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, InvalidInput, ProofError
from p2pledger.primitives.ids import AccountKey, Bytes16, ChainId
from p2pledger.state.view import StateView


@dataclass(frozen=True, slots=True)
class VerifiedCapsule:
    """A capsule that matches its record's Merkle leaf, with the `Label` that binds it to that record."""

    label: Label
    capsule: bytes


@dataclass(frozen=True, slots=True)
class VerifiedDeposit:
    """The verified capsules of one batch, all made for the same deposit table."""

    batch_id: Bytes16
    table: DepositTable
    shown: tuple[VerifiedCapsule, ...]


def to_check(
    state: StateView, chain: ChainId, account: AccountKey, openings: Sequence[RecordOpening]
) -> Code | VerifiedDeposit:
    """Verify a deposit against the chain. Return the capsules whose shares are to be checked, or a refusal code.

    The first problem refuses the whole deposit:
    - E_FORMAT: the records are not from one batch and one table, or a record appears twice.
    - E_NOT_FOUND: there is no such batch or table.
    - E_ROLE: the account is neither the batch's custodian nor its author.
    - E_COMMIT_MISMATCH: the leaf is not in the batch.
    - E_ERASED: the record has been erased.
    - E_CAPSULE: the capsule is not the record's, or is not a one-time capsule.
    """
    batch_id = openings[0].batch_id
    asked = {opening.proof.leaf.index for opening in openings}
    if any(opening.batch_id != batch_id for opening in openings) or len(asked) != len(openings):
        return Code.E_FORMAT
    batch = batches.batch_of(batch_id, state)
    if batch is None:
        return Code.E_NOT_FOUND
    if not may_deposit(account, batch, state):
        return Code.E_ROLE
    shown = []
    tables = set()
    for opening in openings:
        one = _shown(opening, batch, chain, state)
        if isinstance(one, Code):
            return one
        shown.append(one)
        try:
            tables.add(read_capsule(opening.capsule).table)
        except InvalidInput:
            return Code.E_CAPSULE
    if len(tables) != 1:
        return Code.E_FORMAT
    table = deposits.table_of(tables.pop(), state)
    return Code.E_NOT_FOUND if table is None else VerifiedDeposit(batch_id, table, tuple(shown))


def may_deposit(account: AccountKey, batch: RecordedBatch, state: StateView) -> bool:
    """Return whether this is the current key of the batch's custodian or author, and that member is active."""
    member = directory.organisation_by_key(account, state)
    return member is not None and member.is_active and member.id in (batch.terms.custodian, batch.terms.author_org)


def _shown(opening: RecordOpening, batch: RecordedBatch, chain: ChainId, state: StateView) -> VerifiedCapsule | Code:
    terms = batch.terms
    if opening.key_epoch != ONE_TIME_EPOCH:
        return Code.E_CAPSULE
    if opening.proof.size != terms.n:
        return Code.E_COMMIT_MISMATCH
    try:
        leaf = check_record(opening.proof, terms.root)
    except ProofError:
        return Code.E_COMMIT_MISMATCH
    if erasure.is_erased(terms.batch_id, leaf.index, state):
        return Code.E_ERASED
    if sha256(opening.capsule) != leaf.capsule:
        return Code.E_CAPSULE
    ref = RecordRef(terms.batch_id, leaf.index)
    return VerifiedCapsule(label_of(ref, terms.pid, terms.custodian, chain, ONE_TIME_EPOCH), opening.capsule)


def valid_share_indices(work: VerifiedDeposit, holder: ShareHolder) -> tuple[int, ...]:
    """Return the indices of the records whose capsules contain a valid key share for this validator.

    Only the shares are checked. The capsules of the remaining records were made wrongly or for another validator, and
    this validator never acknowledges them.
    """
    good = []
    for one in work.shown:
        try:
            holder.check(one.capsule, one.label)
        except InvalidInput, ProofError:
            continue
        good.append(one.label.index)
    return tuple(good)
