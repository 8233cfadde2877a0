"""What members propose to change in their charter, and what the state knows of each open proposal.

Votes are counted in `governance.py`.
"""

from collections.abc import Iterable, Iterator
from typing import Annotated, TypeAlias

from msgspec import Meta
from msgspec.structs import replace

from p2pledger.chain.epoch_config import NextCharter
from p2pledger.chain.genesis import Parameters
from p2pledger.chain.new_member import Newcomer
from p2pledger.chain.validators import ValidatorSet
from p2pledger.execution import epoch_configs, keys
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import U64, Bytes16, Epoch, Height, Millis, ValidatorId
from p2pledger.state.view import StateView


class SeatsChange(Record, frozen=True, tag=1):
    """Seats that end and seats that are new: admission, removal, or one of each where a machine or key is replaced."""

    leaving: Annotated[tuple[ValidatorId, ...], Meta(max_length=limits.VALIDATORS_MAX)]
    """Ascending."""
    coming: Annotated[tuple[Newcomer, ...], Meta(max_length=limits.SEATS_COMING_MAX)]
    gives_up_records: bool = False
    """Whether it may take the last shares away that some records open with."""


class ParametersChange(Record, frozen=True, tag=2):
    """All parameters as they are to be."""

    parameters: Parameters


class RulesChange(Record, frozen=True, tag=3):
    """The next rules."""

    rules: Annotated[int, Meta(ge=1, le=2**31 - 1)]


Change: TypeAlias = SeatsChange | ParametersChange | RulesChange

Organisations: TypeAlias = Annotated[tuple[Bytes16, ...], Meta(max_length=limits.VALIDATORS_MAX)]


class Proposal(Record, frozen=True, tag=1):
    """An open one."""

    number: U64
    organisation: Bytes16
    """Who made it."""
    change: Change
    time_ms: Millis
    """Block time of the proposal."""
    agree: Organisations
    """Ascending, as all lists here."""
    against: Organisations
    epoch: Epoch
    """Whose seats have been counted, and of whose successors nodes are ready."""
    agreed_ms: Millis | None = None
    """Since when enough seats agree."""
    ready: Annotated[tuple[ValidatorId, ...], Meta(max_length=limits.VALIDATORS_MAX)] = ()
    """Seats of the next set whose nodes are."""


class ProposalBoard(Record, frozen=True, tag=1):
    """The open proposals."""

    newest: U64 = 0
    """The number of the last one ever made."""
    open: tuple[U64, ...] = ()
    """One of each organisation at most."""


def board_of(state: StateView) -> ProposalBoard:
    """Which proposals are open, among them some whose time is over."""
    return decode_board(state.get(keys.BOARD))


def decode_board(data: bytes | None) -> ProposalBoard:
    """The state value under `keys.BOARD`."""
    return ProposalBoard() if data is None else decode(ProposalBoard, data, limits.STATE_VALUE_BYTES_MAX)


def proposal_of(number: int, state: StateView) -> Proposal | None:
    """An open proposal."""
    data = state.get(keys.proposal(number))
    return None if data is None else decode_proposal(data)


def decode_proposal(data: bytes) -> Proposal:
    """The state value under `keys.proposal`."""
    return decode(Proposal, data, limits.STATE_VALUE_BYTES_MAX)


def open_proposals(state: StateView) -> Iterator[Proposal]:
    """All on the board."""
    for number in board_of(state).open:
        proposal = proposal_of(number, state)
        assert proposal is not None, f"proposal {number} is on the board"
        yield proposal


def following(change: Change, present: NextCharter, first: Height) -> NextCharter:
    """The charter that a change makes of the present one. Raises InvalidInput where there can be no such charter."""
    rules, validators, parameters = present.rules, present.validators, present.parameters
    match change:
        case SeatsChange():
            gone = {seat.id for seat in validators}.intersection(change.leaving)
            if len(gone) != len(change.leaving):
                raise InvalidInput("a seat that is to end has ended already")
            stay = [seat for seat in validators if seat.id not in gone]
            validators = ValidatorSet.of([*stay, *(newcomer.seat for newcomer in change.coming)]).members
        case ParametersChange():
            parameters = change.parameters
            if parameters.timeout_cap_ms < parameters.timeout_ms:
                raise InvalidInput(
                    f"timeout cap {parameters.timeout_cap_ms} ms is below the timeout {parameters.timeout_ms} ms"
                )
        case RulesChange():
            if change.rules != rules + 1:
                raise InvalidInput(f"rules {change.rules} do not follow rules {rules}")
            rules = change.rules
    return NextCharter(rules, Epoch(present.epoch + 1), first, validators, parameters)


def is_present(change: Change, present: NextCharter) -> bool:
    """Whether it is so already."""
    match change:
        case SeatsChange():
            return not change.leaving and not change.coming
        case ParametersChange():
            return change.parameters == present.parameters
        case RulesChange():
            return change.rules <= present.rules


def subjects(change: Change, present: NextCharter) -> frozenset[Bytes16]:
    """The organisations that a change takes a seat from."""
    if not isinstance(change, SeatsChange):
        return frozenset()
    return frozenset(seat.organisation for seat in present.validators if seat.id in change.leaving)


def is_own(change: Change, organisation: Bytes16, present: NextCharter) -> bool:
    """Whether an organisation only gives up seats of its own, or puts other keys into them."""
    if not isinstance(change, SeatsChange) or len(change.coming) > len(change.leaving):
        return False
    concerned = subjects(change, present) | {newcomer.organisation for newcomer in change.coming}
    return concerned == {organisation}


def is_noticed(proposal: Proposal, present: NextCharter) -> bool:
    """Whether time passes between the vote and the change: not where seats only end, or stay in the same house."""
    change = proposal.change
    if not isinstance(change, SeatsChange):
        return True
    return bool(change.coming) and not is_own(change, proposal.organisation, present)


def pursued(proposal: Proposal, state: StateView) -> Proposal:
    """The same, about the keys that a seat has now: nobody escapes a vote by putting another key into its own."""
    change = proposal.change
    if not isinstance(change, SeatsChange):
        return proposal
    leaving: set[ValidatorId] = set()
    for validator in change.leaving:
        leaving.add(_present_key(validator, leaving, proposal.organisation, state))
    return replace(proposal, change=replace(change, leaving=tuple(sorted(leaving))))


def _present_key(validator: ValidatorId, taken: set[ValidatorId], author: Bytes16, state: StateView) -> ValidatorId:
    """The newest key that an organisation has put into the seat of this one; one's own proposal means what it says."""
    known = epoch_configs.sat(validator, state)
    while known is not None and known.until is not None and known.organisation != author:
        successors = epoch_configs.came(known.organisation, known.until, state)
        newer = next((one for one in successors if one not in taken), None)
        if newer is None:
            break
        validator, known = newer, epoch_configs.sat(newer, state)
    return validator


def seats_held(organisations: Iterable[Bytes16], present: NextCharter) -> int:
    """How many seats these have together."""
    holders = set(organisations)
    return sum(seat.organisation in holders for seat in present.validators)
