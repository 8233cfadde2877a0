"""Who has a seat, and what the members are deciding: each proposal with what it still waits for."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace

from p2pledger.chain.epoch_config import NextCharter
from p2pledger.chain.validators import Validator, quorum
from p2pledger.client import threshold_keys
from p2pledger.client.ledger import LedgerClient
from p2pledger.execution import epoch_configs, keys, proposals
from p2pledger.execution.governance import Periods
from p2pledger.execution.proposals import Change, Proposal, SeatsChange, following
from p2pledger.health import state_keys as health_keys
from p2pledger.health.key_release import deposit_usage, lost_shares
from p2pledger.health.key_release.lost_shares import LostShares
from p2pledger.primitives.errors import InvalidInput, Unavailable
from p2pledger.primitives.ids import Bytes16, Height, Millis


@dataclass(frozen=True, slots=True)
class Membership:
    """As a checkpoint proves it."""

    height: Height
    """Of the checkpoint."""
    present: NextCharter
    following: NextCharter | None
    """What is adopted and has not begun."""
    open: tuple[Proposal, ...]
    names: Mapping[bytes, str]
    """Of organisations, by id; those that are to join, too."""
    lost: Mapping[int, LostShares] = field(default_factory=dict)
    """By proposal, what first has to be shared or sealed anew."""

    def name(self, organisation: bytes) -> str:
        return self.names.get(organisation, organisation.hex())

    def seats_of(self, organisation: bytes) -> tuple[Validator, ...]:
        return tuple(seat for seat in self.present.validators if seat.organisation == organisation)


@dataclass(frozen=True, slots=True)
class StillMissing:
    """What an open proposal waits for."""

    votes: int
    """Of so many further seats."""
    undecided: tuple[Bytes16, ...]
    """Whose vote could still come."""
    due_ms: Millis | None
    """When the notice ends; None: too few agree."""
    nodes: tuple[Validator, ...]
    """Seats of the next set whose nodes are not ready; none where another change has made this one impossible."""
    nodes_needed: int
    """So many of them."""
    newcomers: tuple[Validator, ...]
    """Those of them without which it does not come: every new one."""
    until_ms: Millis


async def membership(ledger: LedgerClient) -> Membership:
    """Ask as a member. Raises InvalidInput on a chain whose rules know no such decisions."""
    _, data = await ledger.state(keys.CHARTER)
    if data is None:
        raise InvalidInput(
            "this chain still has rules 1, which fix its members and parameters: its members must adopt rules 2 first"
        )
    before, adopted = epoch_configs.decode_charter(data), None
    height, data = await ledger.state(keys.ADOPTED)  # each answer may be of another checkpoint: this one decides
    if data is not None:
        adopted = epoch_configs.decode_charter(data)
    has_begun = adopted is not None and adopted.first <= height + 1
    if adopted is not None and not has_begun and before.epoch + 1 != adopted.epoch:
        raise Unavailable("the members are changing just now, and not all nodes have heard of it; ask again")
    present = adopted if adopted is not None and has_begun else before
    _, data = await ledger.state(keys.BOARD)
    found = []
    for number in proposals.decode_board(data).open:
        _, data = await ledger.state(keys.proposal(number))
        if data is not None:  # else it was decided between the two questions
            found.append(proposals.decode_proposal(data))
    names = {identifier: name for identifier, (name, _) in (await ledger.organisations()).items()}
    for proposal in found:
        if isinstance(proposal.change, SeatsChange):
            names |= {newcomer.organisation: newcomer.name for newcomer in proposal.change.coming}
    known = Membership(height, present, None if has_begun else adopted, tuple(found), names)
    return replace(known, lost={one.number: await _lost_by(ledger, known, one) for one in found})


async def _lost_by(ledger: LedgerClient, found: Membership, proposal: Proposal) -> LostShares:
    """Nothing where the members give it up, or another change has made the proposal impossible."""
    change = proposal.change
    if isinstance(change, SeatsChange) and change.leaving and not change.gives_up_records:
        with suppress(InvalidInput):
            return await lost_by(ledger, found, change)
    return LostShares((), {})


async def lost_by(ledger: LedgerClient, found: Membership, change: Change) -> LostShares:
    """What would lose its last t holders by a change, and so open for nobody."""
    after = following(change, found.present, found.present.first).validators
    _, epoch, _ = await threshold_keys.newest(ledger)
    active = [await threshold_keys.of_epoch(ledger, number) for number in range(1, epoch + 1)]
    uses = {}
    for custodian in found.names:
        _, data = await ledger.state(health_keys.table_use(custodian))
        uses[Bytes16(custodian)] = deposit_usage.decode_use(data)
    numbers = {number for used in uses.values() for number in used}
    return lost_shares.lost(
        [seat.id for seat in found.present.validators],
        [seat.id for seat in after],
        [one for one in active if one is not None],
        [await threshold_keys.deposit_table(ledger, number) for number in sorted(numbers)],
        uses,
    )


def waiting(proposal: Proposal, present: NextCharter, periods: Periods) -> StillMissing:
    """What is missing, by the seats of the present charter."""
    subjects = proposals.subjects(proposal.change, present)
    voters = {seat.organisation for seat in present.validators} - subjects
    agreeing = proposals.seats_held(voters.intersection(proposal.agree), present)
    due_ms = periods.due_ms(proposal, present)
    seats = _next_set(proposal, present)
    ready = proposal.ready if proposal.epoch == present.epoch else ()  # each epoch asks the nodes anew
    not_ready = tuple(seat for seat in seats if seat.id not in ready)
    newcomers = tuple(seat for seat in not_ready if seat not in present.validators)
    return StillMissing(
        votes=0 if due_ms is not None else max(1, quorum(len(present.validators)) - agreeing),
        undecided=tuple(sorted(voters.difference(proposal.agree, proposal.against))),
        due_ms=due_ms,
        nodes=not_ready,
        nodes_needed=max(quorum(len(seats)) - len(ready), len(newcomers)) if seats else 0,
        newcomers=newcomers,
        until_ms=periods.until_ms(proposal, present),
    )


def _next_set(proposal: Proposal, present: NextCharter) -> tuple[Validator, ...]:
    try:
        return following(proposal.change, present, present.first).validators
    except InvalidInput:  # another change has made it impossible
        return ()
