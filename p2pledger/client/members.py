"""Query the validator set and the open governance proposals, and work out what each proposal is waiting for."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace

from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.chain.validators import Validator, quorum
from p2pledger.client import contracts, threshold_keys
from p2pledger.client.ledger import LedgerClient
from p2pledger.execution import epoch_configs, keys, proposals
from p2pledger.execution.governance import Periods
from p2pledger.execution.proposals import Change, Proposal, SeatsChange, following
from p2pledger.health import state_keys as health_keys
from p2pledger.health.deployed.proposals import ContractProposal
from p2pledger.health.identity import organisation_proposals
from p2pledger.health.identity.organisation_proposals import OrganisationProposal
from p2pledger.health.key_release import deposit_usage, lost_shares
from p2pledger.health.key_release.lost_shares import LostShares
from p2pledger.moved import names_of
from p2pledger.primitives.errors import InvalidInput, Unavailable
from p2pledger.primitives.ids import Bytes16, Height, Millis


@dataclass(frozen=True, slots=True)
class Membership:
    """The validator set and the open proposals, as proven at a checkpoint."""

    height: Height
    """The height of the checkpoint."""
    present: NextEpochConfig
    following: NextEpochConfig | None
    """The epoch configuration that has been adopted but has not started yet, if any."""
    open: tuple[Proposal, ...]
    names: Mapping[bytes, str]
    """Organisation names by id, including those of proposed members."""
    lost: Mapping[int, LostShares] = field(default_factory=dict)
    """For each proposal, the threshold keys that must be reshared and the records that must be re-encrypted before the
    change, because too few of their key shares would remain.
    """
    about_organisations: tuple[OrganisationProposal, ...] = ()
    """The open proposals to register, suspend, resume or rekey an organisation."""
    about_contracts: tuple[ContractProposal, ...] = ()
    """The open proposals to deploy, upgrade, close or retire a program."""

    def name(self, organisation: bytes) -> str:
        """Return an organisation's name, or its id in hexadecimal if the name is unknown."""
        return self.names.get(organisation, organisation.hex())

    def seats_of(self, organisation: bytes) -> tuple[Validator, ...]:
        """Return an organisation's current validators."""
        return tuple(seat for seat in self.present.validators if seat.organisation == organisation)


@dataclass(frozen=True, slots=True)
class ProposalProgress:
    """The conditions that an open proposal has yet to meet."""

    votes: int
    """How many more validators' votes are needed."""
    undecided: tuple[Bytes16, ...]
    """The organisations that may still vote."""
    due_ms: Millis | None
    """When the notice period ends, or None if too few members have agreed."""
    nodes: tuple[Validator, ...]
    """The validators of the proposed set whose nodes are not ready. Empty if another change has invalidated the
    proposal.
    """
    nodes_needed: int
    """How many of the validators in `nodes` must still become ready."""
    newcomers: tuple[Validator, ...]
    """The validators in `nodes` that would be new to the set. All of these must become ready."""
    until_ms: Millis


async def membership(ledger: LedgerClient) -> Membership:
    """Fetch the current validator set and the open proposals. Only members may ask.

    Raises InvalidInput if the chain runs protocol version 1.
    """
    _, data = await ledger.state(keys.CHARTER)
    if data is None:
        raise InvalidInput(
            "this chain runs protocol version 1, which cannot change members or parameters; "
            "adopt version 2 first (see 'p2pledger chain upgrade status')"
        )
    before, adopted = epoch_configs.decode_epoch_config(data), None
    height, data = await ledger.state(keys.ADOPTED)  # replies may be from different checkpoints; use this one
    if data is not None:
        adopted = epoch_configs.decode_epoch_config(data)
    has_begun = adopted is not None and (adopted.first <= height + 1 or await _is_in_force(ledger, adopted))
    if adopted is not None and not has_begun and before.epoch + 1 != adopted.epoch:
        raise Unavailable("the validator set is changing and some nodes have not caught up yet; try again")
    present = adopted if adopted is not None and has_begun else before
    _, data = await ledger.state(keys.BOARD)
    found = []
    for number in proposals.decode_board(data).open:
        _, data = await ledger.state(keys.proposal(number))
        if data is not None:  # otherwise it was decided between the two requests
            found.append(proposals.decode_proposal(data))
    names = {identifier: name for identifier, (name, _) in (await ledger.organisations()).items()}
    for proposal in found:
        if isinstance(proposal.change, SeatsChange):
            names |= {newcomer.organisation: newcomer.name for newcomer in proposal.change.coming}
    known = Membership(height, present, None if has_begun else adopted, tuple(found), names)
    lost = {one.number: await _lost_by(ledger, known, one) for one in found}
    return replace(
        known,
        lost=lost,
        about_organisations=await _organisation_proposals(ledger),
        about_contracts=await contracts.list_proposals(ledger),
    )


async def _is_in_force(ledger: LedgerClient, adopted: NextEpochConfig) -> bool:
    """Return whether an epoch has begun since the last checkpoint. An idle chain makes no checkpoint to show that."""
    await ledger.update_epochs()
    return ledger.epochs.charters.newest.epoch >= adopted.epoch


async def _organisation_proposals(ledger: LedgerClient) -> tuple[OrganisationProposal, ...]:
    numbers = organisation_proposals.decode_numbers((await ledger.state(health_keys.ORGANISATION_PROPOSALS))[1])
    values = [(await ledger.state(health_keys.organisation_proposal(number)))[1] for number in numbers]
    return tuple(organisation_proposals.decode_proposal(data) for data in values if data is not None)


async def _lost_by(ledger: LedgerClient, found: Membership, proposal: Proposal) -> LostShares:
    """Return what a proposal would make undecryptable: nothing if it accepts the loss or is no longer valid."""
    change = proposal.change
    if isinstance(change, SeatsChange) and change.leaving and not change.gives_up_records:
        with suppress(InvalidInput):
            return await lost_by(ledger, found, change)
    return LostShares((), {})


async def lost_by(ledger: LedgerClient, found: Membership, change: Change) -> LostShares:
    """Return the threshold keys and records that would be lost by a change of the validator set.

    They are lost if fewer than t of the remaining validators hold shares of them.
    """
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


def waiting(proposal: Proposal, present: NextEpochConfig, periods: Periods) -> ProposalProgress:
    """Return the votes, notice period and nodes that a proposal is still waiting for, given the current
    validator set.
    """
    subjects = proposals.subjects(proposal.change, present)
    voters = {seat.organisation for seat in present.validators} - subjects
    agreeing = proposals.count_validators_of(voters.intersection(proposal.agree), present)
    due_ms = periods.due_ms(proposal, present)
    seats = _next_set(proposal, present)
    ready = proposal.ready if proposal.epoch == present.epoch else ()  # readiness is reset in each epoch
    not_ready = tuple(seat for seat in seats if seat.id not in ready)
    newcomers = tuple(seat for seat in not_ready if seat not in present.validators)
    return ProposalProgress(
        votes=0 if due_ms is not None else max(1, quorum(len(present.validators)) - agreeing),
        undecided=tuple(sorted(voters.difference(proposal.agree, proposal.against))),
        due_ms=due_ms,
        nodes=not_ready,
        nodes_needed=max(quorum(len(seats)) - len(ready), len(newcomers)) if seats else 0,
        newcomers=newcomers,
        until_ms=periods.until_ms(proposal, present),
    )


def _next_set(proposal: Proposal, present: NextEpochConfig) -> tuple[Validator, ...]:
    try:
        return following(proposal.change, present, present.first).validators
    except InvalidInput:  # another change has made it impossible
        return ()


__getattr__ = names_of(__name__)
