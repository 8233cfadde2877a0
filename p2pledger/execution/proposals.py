"""The changes that members can propose to the epoch configuration, and how open proposals are stored.

Votes are counted in `governance.py`.
"""

from collections.abc import Iterable, Iterator
from typing import Annotated, TypeAlias

from msgspec import Meta
from msgspec.structs import asdict, replace

from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.chain.genesis import ExtendedParameters, Parameters, check_parameters_exist
from p2pledger.chain.new_member import CandidateValidator
from p2pledger.chain.validators import ValidatorSet
from p2pledger.execution import epoch_configs, keys, tree_depth
from p2pledger.moved import names_of
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import U64, Bytes16, Epoch, Height, Millis, ValidatorId
from p2pledger.state.view import StateView


class SeatsChange(Record, frozen=True, tag=1):
    """A change of validators: an admission, a removal, or both together to replace a machine or key."""

    leaving: Annotated[tuple[ValidatorId, ...], Meta(max_length=limits.VALIDATORS_MAX)]
    """The validators to remove, in ascending order."""
    coming: Annotated[tuple[CandidateValidator, ...], Meta(max_length=limits.SEATS_COMING_MAX)]
    gives_up_records: bool = False
    """Whether the change may go ahead even if it leaves too few key shares to decrypt some records."""


class ParametersChange(Record, frozen=True, tag=2):
    """A change of chain parameters, given as the complete new set."""

    parameters: Parameters

    def applied_to(self, present: Parameters) -> Parameters:
        """Return the new parameters. Those of protocol version 3 keep their values unless this change has them."""
        if isinstance(present, ExtendedParameters):
            return replace(present, **asdict(self.parameters))
        return self.parameters


class ExtendedParametersChange(ParametersChange, frozen=True, tag=4):
    """A change that includes the parameters of protocol version 3. Only `ProposeParameters` can propose it."""

    parameters: ExtendedParameters


class RulesChange(Record, frozen=True, tag=3):
    """An upgrade to the next protocol version."""

    rules: Annotated[int, Meta(ge=1, le=2**31 - 1)]


Change: TypeAlias = SeatsChange | ParametersChange | RulesChange

Organisations: TypeAlias = Annotated[tuple[Bytes16, ...], Meta(max_length=limits.VALIDATORS_MAX)]


class Proposal(Record, frozen=True, tag=1):
    """An open governance proposal, with its votes so far."""

    number: U64
    organisation: Bytes16
    """The proposer."""
    change: Change | ExtendedParametersChange
    time_ms: Millis
    """The block time at which the proposal was made."""
    agree: Organisations
    """The organisations in favour. Like every list in a proposal, it is in ascending order."""
    against: Organisations
    epoch: Epoch
    """The epoch in which the votes and the ready nodes were counted."""
    agreed_ms: Millis | None = None
    """The time since which the proposal has had enough votes, or None if it has too few."""
    ready: Annotated[tuple[ValidatorId, ...], Meta(max_length=limits.VALIDATORS_MAX)] = ()
    """The validators of the next set whose nodes have reported ready."""


class ProposalBoard(Record, frozen=True, tag=1):
    """The index of open proposals."""

    newest: U64 = 0
    """The number of the most recent proposal, whether or not it is still open."""
    open: tuple[U64, ...] = ()
    """The numbers of the open proposals, at most one per organisation."""


def board_of(state: StateView) -> ProposalBoard:
    """Return the index of open proposals. It may include some that have expired."""
    return decode_board(state.get(keys.BOARD))


def decode_board(data: bytes | None) -> ProposalBoard:
    """Decode the state value at `keys.BOARD`."""
    return ProposalBoard() if data is None else decode(ProposalBoard, data, limits.STATE_VALUE_BYTES_MAX)


def proposal_of(number: int, state: StateView) -> Proposal | None:
    """Return an open proposal by number, or None."""
    data = state.get(keys.proposal(number))
    return None if data is None else decode_proposal(data)


def decode_proposal(data: bytes) -> Proposal:
    """Decode a state value at `keys.proposal`."""
    return decode(Proposal, data, limits.STATE_VALUE_BYTES_MAX)


def open_proposals(state: StateView) -> Iterator[Proposal]:
    """Yield every proposal in the index of open proposals."""
    for number in board_of(state).open:
        proposal = proposal_of(number, state)
        assert proposal is not None, f"proposal {number} is on the board"
        yield proposal


def following(change: Change, present: NextEpochConfig, first: Height) -> NextEpochConfig:
    """Apply a proposed change to the current epoch configuration, and return the next epoch's configuration.

    Raise InvalidInput if the change is impossible.
    """
    rules, validators, parameters = present.rules, present.validators, present.parameters
    match change:
        case SeatsChange():
            gone = {seat.id for seat in validators}.intersection(change.leaving)
            if len(gone) != len(change.leaving):
                raise InvalidInput("a validator to be removed has already left the validator set")
            stay = [seat for seat in validators if seat.id not in gone]
            validators = ValidatorSet.of([*stay, *(newcomer.seat for newcomer in change.coming)]).members
        case ParametersChange():
            parameters = change.applied_to(parameters)
            check_parameters_exist(parameters, rules)
            tree_depth.check_not_lowered(present.parameters, parameters)
            if parameters.timeout_cap_ms < parameters.timeout_ms:
                raise InvalidInput(
                    f"timeout cap {parameters.timeout_cap_ms} ms is below the timeout {parameters.timeout_ms} ms"
                )
        case RulesChange():
            if change.rules != rules + 1:
                raise InvalidInput(
                    f"protocol version {change.rules} does not directly follow the current version {rules}"
                )
            rules = change.rules
    return NextEpochConfig(rules, Epoch(present.epoch + 1), first, validators, parameters)


def is_present(change: Change, present: NextEpochConfig) -> bool:
    """Tell whether a proposed change is already in effect."""
    match change:
        case SeatsChange():
            return not change.leaving and not change.coming
        case ParametersChange():
            return change.applied_to(present.parameters).extended == present.parameters.extended
        case RulesChange():
            return change.rules <= present.rules


def subjects(change: Change, present: NextEpochConfig) -> frozenset[Bytes16]:
    """Return the organisations that would lose a validator through a proposed change."""
    if not isinstance(change, SeatsChange):
        return frozenset()
    return frozenset(seat.organisation for seat in present.validators if seat.id in change.leaving)


def is_own(change: Change, organisation: Bytes16, present: NextEpochConfig) -> bool:
    """Tell whether a change only removes or replaces the organisation's own validators."""
    if not isinstance(change, SeatsChange) or len(change.coming) > len(change.leaving):
        return False
    concerned = subjects(change, present) | {newcomer.organisation for newcomer in change.coming}
    return concerned == {organisation}


def needs_notice(proposal: Proposal, present: NextEpochConfig) -> bool:
    """Tell whether a proposal needs a notice period. Removals and changes of one's own validators do not."""
    change = proposal.change
    if not isinstance(change, SeatsChange):
        return True
    return bool(change.coming) and not is_own(change, proposal.organisation, present)


def with_current_keys(proposal: Proposal, state: StateView) -> Proposal:
    """Update a proposed removal to the validators' current keys, so that a member cannot evade it by changing keys."""
    change = proposal.change
    if not isinstance(change, SeatsChange):
        return proposal
    leaving: set[ValidatorId] = set()
    for validator in change.leaving:
        leaving.add(_present_key(validator, leaving, proposal.organisation, state))
    return replace(proposal, change=replace(change, leaving=tuple(sorted(leaving))))


def _present_key(validator: ValidatorId, taken: set[ValidatorId], author: Bytes16, state: StateView) -> ValidatorId:
    """Return the newest key that has replaced this one. The proposer's own keys are taken literally."""
    known = epoch_configs.sat(validator, state)
    while known is not None and known.until is not None and known.organisation != author:
        successors = epoch_configs.came(known.organisation, known.until, state)
        newer = next((one for one in successors if one not in taken), None)
        if newer is None:
            break
        validator, known = newer, epoch_configs.sat(newer, state)
    return validator


def count_validators_of(organisations: Iterable[Bytes16], present: NextEpochConfig) -> int:
    """Count the validators that these organisations own."""
    holders = set(organisations)
    return sum(seat.organisation in holders for seat in present.validators)


__getattr__ = names_of(__name__)
