"""Proposals to deploy, upgrade, close or retire a program.

They share their numbers, their periods, `CastVote` and `Ready` with the proposals in `execution/governance.py`. A
change needs the votes of a quorum of validators and then the notice period, after which any validator's `Ready` adopts
it. There is no notice if all agree, or for closing and retiring. Nodes install nothing, so no epoch ends.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.chain.validators import quorum
from p2pledger.contracts.tree import count_nodes
from p2pledger.execution import epoch_configs
from p2pledger.execution import keys as ledger_keys
from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.execution.governance import CastVote, Governance, Periods, ProposalMade, ProposalWithdrawn, Ready, Voted
from p2pledger.execution.proposals import Organisations, board_of, count_validators_of
from p2pledger.execution.steps import Metered
from p2pledger.health.deployed import changes, keys
from p2pledger.health.deployed.catalogue import Name
from p2pledger.health.deployed.changes import Change, Deploy
from p2pledger.health.identity.organisation_proposals import decode_numbers
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import Domain, tagged_hash
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, Bytes16, Bytes32, Millis
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import StateView, Values, Writes

OPEN_PER_MEMBER_MAX = 4
"""The open proposals of one kind that a member may have. Pending deployments thus never delay a retirement."""
PROPOSAL_STEPS = 20_000
NODE_STEPS = 80
"""What a proposal counts against the block's budget: a fixed part, and the check of each node of its program."""


class ContractPropose(Metered, frozen=True, tag=112):
    """Propose to deploy, upgrade, close or retire a program. This must be the only operation in its transaction.

    Sent by a member that runs a validator, and counts as its vote. Refused with E_ROLE, E_FORMAT (the program is
    invalid or does not suit its use), E_NOT_FOUND, E_STATE (the deployment cannot change in this way, or the program
    cannot read another contract's table), E_DUP (it is already deployed or proposed) or E_QUOTA (too many open
    proposals, policies, policies' steps or deployments).
    """

    name: Name
    change: Change

    def cost(self) -> int:
        if not isinstance(self.change, Deploy):
            return 0  # A flood of calls to a contract must not keep its retirement out.
        return PROPOSAL_STEPS + NODE_STEPS * count_nodes(self.change.program)

    @property
    def digest(self) -> Bytes32:
        """The hash of everything that the members vote on."""
        return tagged_hash(Domain.CONTRACT_PROPOSAL, encode(self))


class ContractAgree(Record, frozen=True, tag=113):
    """Vote for a proposal like `CastVote`, but refuse with E_STATE unless it has the reviewed hash."""

    number: U64
    digest: Bytes32


class ContractProposal(Record, frozen=True):
    """An open proposal about a deployment."""

    number: U64
    proposer: Bytes16
    operation: ContractPropose
    digest: Bytes32
    checked: changes.Checked
    time_ms: Millis
    agree: Organisations = ()
    against: Organisations = ()
    agreed_ms: Millis | None = None
    """The time since which a quorum has agreed, or None."""

    def due_ms(self, periods: Periods, present: NextEpochConfig) -> int | None:
        """Return the end of the notice period, or None if there are too few votes."""
        return None if self.agreed_ms is None else self.agreed_ms + periods.notice_in(present)

    def until_ms(self, periods: Periods, present: NextEpochConfig) -> int:
        """Return the last block time at which the proposal is open."""
        due_ms = self.due_ms(periods, present)
        return self.time_ms + periods.vote_ms if due_ms is None else due_ms + periods.ready_ms


def decode_proposal(data: bytes) -> ContractProposal:
    """Decode a state value at `keys.proposal`. Raise InvalidInput if it is malformed."""
    return decode(ContractProposal, data, limits.STATE_VALUE_BYTES_MAX)


def open_numbers(state: Values) -> tuple[int, ...]:
    """Return the numbers of the stored proposals. Those that have lapsed stay until the next one is made."""
    return decode_numbers(state.get(keys.PROPOSALS))


def open_proposals(state: StateView) -> list[ContractProposal]:
    """Return the stored proposals, oldest first."""
    return [decode_proposal(data) for _, data in state.scan(keys.PROPOSAL)]


@dataclass(frozen=True, slots=True)
class ContractVoting:
    """The contracts for proposals about deployments. `others` handles the votes on every other kind of proposal."""

    governance: Governance
    others: Contracts
    language: int = 1
    """The newest version of the contract language that may be proposed."""

    @property
    def contracts(self) -> Contracts:
        return {ContractPropose: self.propose, ContractAgree: self.agree, CastVote: self.vote, Ready: self.ready}

    def propose(self, operation: ContractPropose, call: Call, state: StateView) -> Outcome:
        """Execute `ContractPropose`; see that class for the refusal codes."""
        present, periods = epoch_configs.present(call.height, state), self.governance.periods
        proposer, digest = self.governance.voter(call, present, state), operation.digest
        others = [one for one in open_proposals(state) if call.time_ms <= one.until_ms(periods, present)]
        own = [one for one in others if one.proposer == proposer]
        if any(one.digest == digest for one in own):  # Not others' proposals: their members could withdraw them.
            raise Refused(Code.E_DUP)
        if sum(type(one.operation.change) is type(operation.change) for one in own) >= OPEN_PER_MEMBER_MAX:
            raise Refused(Code.E_QUOTA)
        checked = changes.check_change(operation.name, operation.change, state, self.language)
        changes.require_room(operation.name, operation.change, checked, state)
        board = board_of(state)
        number = board.newest + 1
        made = ContractProposal(number, proposer, operation, digest, checked, call.time_ms, (proposer,))
        changed = Overlay(state)
        changed.apply(_keeping([*(one.number for one in others), number], state))
        changed.apply({ledger_keys.BOARD: encode(replace(board, newest=number))})
        counted = self._count(made, call, changed)
        return Outcome(
            {**changed.freeze(), **counted.writes}, [encode(ProposalMade(number, proposer)), *counted.events]
        )

    def agree(self, operation: ContractAgree, call: Call, state: StateView) -> Outcome:
        """Execute `ContractAgree`. Refuse with E_NOT_FOUND, E_STATE or the codes of `vote`."""
        proposal = self._open(operation.number, call, state)
        if proposal is None:
            raise Refused(Code.E_NOT_FOUND)
        if proposal.digest != operation.digest:
            raise Refused(Code.E_STATE)
        return self.vote(CastVote(operation.number, True), call, state)

    def vote(self, operation: CastVote, call: Call, state: StateView) -> Outcome:
        """Count a vote, which the member can change later. Refuse with E_EXPIRED, E_ROLE, E_DUP or E_QUOTA."""
        proposal = self._open(operation.number, call, state)
        if proposal is None:
            return self.others[CastVote](operation, call, state)
        present = epoch_configs.present(call.height, state)
        voter = self.governance.voter(call, present, state)
        if voter == proposal.proposer and not operation.agrees:
            left = [number for number in open_numbers(state) if number != proposal.number]
            return Outcome(_keeping(left, state), [encode(ProposalWithdrawn(proposal.number))])
        if voter in (proposal.agree if operation.agrees else proposal.against):
            raise Refused(Code.E_DUP)
        others = {seat.organisation for seat in present.validators} - {voter}
        agree, against = others.intersection(proposal.agree), others.intersection(proposal.against)
        (agree if operation.agrees else against).add(voter)
        voted = replace(proposal, agree=tuple(sorted(agree)), against=tuple(sorted(against)))
        counted = self._count(voted, call, state)
        return Outcome(counted.writes, [encode(Voted(proposal.number, voter, operation.agrees)), *counted.events])

    def ready(self, operation: Ready, call: Call, state: StateView) -> Outcome:
        """Count the votes again, because time has passed or the members have changed, and adopt what is due.

        Refuse with E_EXPIRED, E_QUOTA, or E_NOT_YET if that changes nothing.
        """
        proposal = self._open(operation.number, call, state)
        if proposal is None:
            return self.others[Ready](operation, call, state)
        counted = self._count(proposal, call, state)
        if counted.writes == {keys.proposal(proposal.number): encode(proposal)}:
            raise Refused(Code.E_NOT_YET)
        return counted

    def _open(self, number: int, call: Call, state: StateView) -> ContractProposal | None:
        data = state.get(keys.proposal(number))
        if data is None:
            return None
        proposal = decode_proposal(data)
        if call.time_ms > proposal.until_ms(self.governance.periods, epoch_configs.present(call.height, state)):
            raise Refused(Code.E_EXPIRED)
        return proposal

    def _count(self, proposal: ContractProposal, call: Call, state: StateView) -> Outcome:
        """Count the votes against the current validator set, and either adopt the proposal or store it."""
        present, electorate = epoch_configs.present(call.height, state), self.governance.electorate
        votes = count_validators_of([one for one in proposal.agree if electorate.may_vote(one, state)], present)
        agreed_ms = None
        if votes >= quorum(len(present.validators)):
            agreed_ms = call.time_ms if proposal.agreed_ms is None else proposal.agreed_ms
            needs_notice = isinstance(proposal.operation.change, Deploy) and votes < len(present.validators)
            if not needs_notice or call.time_ms >= agreed_ms + self.governance.periods.notice_in(present):
                return _adopt(proposal, state)
        return Outcome({keys.proposal(proposal.number): encode(replace(proposal, agreed_ms=agreed_ms))})


def _adopt(proposal: ContractProposal, state: StateView) -> Outcome:
    """Apply a change, and end every proposal about that name: they were checked against its former version."""
    name, change = proposal.operation.name, proposal.operation.change
    changes.require_room(name, change, proposal.checked, state)
    applied = changes.apply(name, change, proposal.checked.settings, state)
    left = [one.number for one in open_proposals(state) if one.operation.name != name]
    return Outcome({**applied.writes, **_keeping(left, state)}, applied.events)


def _keeping(numbers: Sequence[int], state: Values) -> Writes:
    """Return the writes that list these proposals as open, and delete all others."""
    ended = [keys.proposal(number) for number in open_numbers(state) if number not in numbers]
    return {**dict.fromkeys(ended), keys.PROPOSALS: encode(numbers) if numbers else None}
