"""The genesis of a new chain that continues one which has permanently lost its quorum (docs/protocol.md, L1 to L5).

The genesis itself proves where the old chain ended. It contains the last block with its certificate, and closing
statements from enough of the last validators that every quorum includes one of them.
"""

from collections.abc import Sequence
from itertools import pairwise
from typing import Annotated, Literal

from msgspec import Meta

from p2pledger.chain.block import Header
from p2pledger.chain.closing_statement import ClosingStatement, check_closing
from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.chain.genesis import Genesis, PublicName, SignedGenesis, check_application_name
from p2pledger.chain.statement import BlockStatement, signing_bytes
from p2pledger.chain.validators import Validator, ValidatorSet
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import verify
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import BlockHash, Bytes16, Bytes32, ChainId, Height, Signature, View

RULES_FIRST = 2
"""The first protocol version whose genesis can continue another chain."""

Validators = Annotated[tuple[Validator, ...], Meta(max_length=limits.VALIDATORS_MAX)]


class TipProof(Record, frozen=True):
    """The certificate of the old chain's last block: a quorum of signatures, by validator index."""

    kind: Literal["prepare", "commit"]
    view: View
    votes: Annotated[tuple[tuple[int, Signature], ...], Meta(max_length=limits.VALIDATORS_MAX)]


class FormerMember(Record, frozen=True):
    """An organisation that ran a validator when the old chain ended."""

    organisation: Bytes16
    name: PublicName


class Continuation(Record, frozen=True):
    """The new genesis's description of the old chain, which each new member has checked independently."""

    chain: ChainId
    tip: Header
    """The old chain's last block, which is the parent of the new chain's first."""
    proof: TipProof
    voters: Validators
    """The validators of the epoch that contains the old chain's last block."""
    history: bytes
    """The epoch change proofs from the old chain's genesis to its last epoch (`consensus/chain_recovery.py`)."""
    following: NextEpochConfig | None
    """The next epoch's configuration, if the last block ends its epoch."""
    members: Annotated[tuple[FormerMember, ...], Meta(max_length=limits.VALIDATORS_MAX)]
    """The members of the old chain's last epoch, sorted by organisation."""
    state_root: Bytes32
    """The root of the old chain's whole state after its last block."""
    closings: Annotated[tuple[ClosingStatement, ...], Meta(max_length=2 * limits.VALIDATORS_MAX)]
    """The closing statements, sorted by validator."""

    @property
    def last_set(self) -> ValidatorSet:
        """The validators that would have voted on the old chain's next block."""
        return ValidatorSet.of(self.voters if self.following is None else self.following.validators)

    @property
    def closed(self) -> tuple[FormerMember, ...]:
        """The members whose validators signed a closing statement."""
        closers = {closing.validator for closing in self.closings}
        theirs = {seat.organisation for seat in self.last_set.members if seat.id in closers}
        return tuple(member for member in self.members if member.organisation in theirs)

    @property
    def missing(self) -> tuple[FormerMember, ...]:
        """The members that have not signed a closing statement, because they are gone or oppose the chain recovery."""
        closed = self.closed
        return tuple(member for member in self.members if member not in closed)


class NextGenesis(Genesis, frozen=True):
    """The genesis of a recovered chain. `created_ms` is when it starts, after a period of public review."""

    continues: Continuation

    @property
    def base(self) -> tuple[Height, BlockHash]:
        """The height and parent of the genesis block, which continue those of the old chain."""
        return Height(self.continues.tip.height + 1), self.continues.tip.hash

    def check(self) -> None:
        """Check the genesis, including its proof of where the old chain ended. Raise InvalidInput if it is invalid."""
        super().check()
        if self.version < RULES_FIRST:
            raise InvalidInput(f"a chain with protocol version {self.version} cannot continue another chain")
        if self.created_ms <= self.continues.tip.time_ms:
            raise InvalidInput("the new chain begins before the last block of the old one")
        check_continuation(self.continues)


class SignedNextGenesis(SignedGenesis, frozen=True):
    """A recovered chain's genesis with the signature of every new member."""

    genesis: NextGenesis


class NextApplicationGenesis(NextGenesis, frozen=True):
    """The genesis of a recovered chain that runs the members' own application, as the old chain did."""

    application: PublicName

    def check(self) -> None:
        """Check the genesis and the application's name. Raise InvalidInput if either is invalid."""
        super().check()
        check_application_name(self.application)


class SignedNextApplicationGenesis(SignedNextGenesis, frozen=True):
    """A `NextApplicationGenesis` with the signature of every new member."""

    genesis: NextApplicationGenesis


def closings_needed(validators: ValidatorSet) -> int:
    """Return how many validators must sign a closing statement so that every quorum includes a signer: n − q + 1."""
    return validators.n - validators.q + 1


def check_continuation(continued: Continuation) -> None:
    """Raise InvalidInput unless the old chain's validators attest that it ended with this block."""
    tip, voters = continued.tip, ValidatorSet.of(continued.voters)
    if (tip.chain, tip.validators_hash) != (continued.chain, voters.hash):
        raise InvalidInput(
            f"block {tip.height} belongs to another chain, or has different validators than the new genesis lists"
        )
    if (tip.next_validators_hash is None) != (continued.following is None):
        raise InvalidInput(f"block {tip.height} and the genesis disagree on whether that block ends its epoch")
    if continued.following is not None:
        continued.following.after(tip)
    _check_tip(continued, voters)
    _check_closings(continued, voters)
    seated = sorted({seat.organisation for seat in continued.last_set.members})
    if [member.organisation for member in continued.members] != seated:
        raise InvalidInput("the listed former members are not the owners of the old chain's last validators")


def _check_tip(continued: Continuation, voters: ValidatorSet) -> None:
    tip, proof = continued.tip, continued.proof
    said = BlockStatement(proof.kind, tip.epoch, proof.view, tip.height, tip.hash)
    seats = [seat for seat, _ in proof.votes]
    if len(seats) != voters.q or any(a >= b for a, b in pairwise(seats)) or not 0 <= seats[0] <= seats[-1] < voters.n:
        raise InvalidInput(f"block {tip.height} has no certificate of {voters.q} validators")
    for seat, signature in proof.votes:
        author = voters.members[seat].id
        if not verify(author, signing_bytes(said, continued.chain, author), signature):
            raise InvalidInput(f"the certificate of block {tip.height} is not signed by validator {author.hex()}")


def _check_closings(continued: Continuation, voters: ValidatorSet) -> None:
    tip, closings = continued.tip, continued.closings
    reached = (tip.epoch, continued.proof.view, tip.height)
    if any(a.validator >= b.validator for a, b in pairwise(closings)):
        raise InvalidInput("closing statements must be from distinct validators, in ascending order")
    for closing in closings:
        check_closing(closing, continued.chain)
        if closing.rank > reached or (closing.rank == reached and closing.claim.block_hash != tip.hash):
            raise InvalidInput(
                f"validator {closing.validator.hex()} has held a certificate of block {closing.claim.height}, which is "
                f"not covered by the claimed last block {tip.height}"
            )
    for needed in (voters, continued.last_set):
        check_enough(needed, closings)


def check_enough(validators: ValidatorSet, closings: Sequence[ClosingStatement]) -> None:
    """Raise InvalidInput if the validators without a closing statement could still form a quorum on the old chain."""
    closed = sum(closing.validator in validators for closing in closings)
    if closed < closings_needed(validators):
        raise InvalidInput(
            f"{closed} of {validators.n} validators have closed, {closings_needed(validators)} are needed: the others "
            "could still continue the old chain. Collect more closing statements"
        )
