"""Proposals to register, suspend, resume or rekey an organisation (protocol version 3).

These operations need the signatures of a majority. A proposal collects that majority on the chain, so that no draft has
to travel from member to member. After each vote the operation's own contract runs as if the voters had cosigned it, so
the majorities are defined only there. A vote belongs to the key that cast it: a thief's votes end with the stolen key.

The proposals share their numbers, and `CastVote`, with those in `execution/governance.py`.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import TypeAlias, get_args

from msgspec.structs import replace

from p2pledger.execution import keys as ledger_keys
from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.execution.governance import CastVote, Governance, ProposalMade, ProposalWithdrawn, Voted
from p2pledger.execution.proposals import board_of
from p2pledger.health import state_keys
from p2pledger.health.identity import directory, membership
from p2pledger.health.identity.directory import Organisation, OrganisationRegister
from p2pledger.health.identity.membership import OrganisationRekey, OrganisationResume, OrganisationSuspend
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import is_public_key
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Millis
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import StateView, Writes

Action: TypeAlias = OrganisationRegister | OrganisationSuspend | OrganisationResume | OrganisationRekey

OPEN_PER_MEMBER_MAX = 16
"""The open proposals of one kind that a member may have. Pending registrations thus never delay a suspension."""
_ACTIONS: Contracts = {**directory.CONTRACTS, **membership.CONTRACTS}


class OrganisationPropose(Record, frozen=True, tag=106):
    """Propose to register, suspend, resume or rekey an organisation, or vote for an identical open proposal.

    Sent by an active organisation other than the one concerned. The action takes effect with the vote that completes
    its majority. A new account key need not sign: the voters vouch for it.

    Refused with E_ROLE (the sender may not vote, or no majority is possible), E_FORMAT (the new account key is
    invalid), E_DUP (the sender has already voted for it), E_QUOTA (too many open proposals) or the action's own codes.
    """

    action: Action


class OrganisationProposalAdopted(Record, frozen=True, tag=106):
    """A proposal about an organisation has reached its majority and has taken effect."""

    number: U64


class OrganisationProposal(Record, frozen=True):
    """An open proposal about an organisation."""

    number: U64
    proposer: Bytes16
    action: Action
    until_ms: Millis
    votes: tuple[tuple[Bytes16, AccountKey], ...] = ()
    """The organisations in favour, each with the key that cast its vote, sorted."""


def decode_numbers(data: bytes | None) -> tuple[int, ...]:
    """Decode the state value at `state_keys.ORGANISATION_PROPOSALS`. Raises InvalidInput."""
    return () if data is None else decode(tuple[int, ...], data, limits.STATE_VALUE_BYTES_MAX)


def decode_proposal(data: bytes) -> OrganisationProposal:
    """Decode a state value at `state_keys.organisation_proposal`. Raises InvalidInput."""
    return decode(OrganisationProposal, data, limits.STATE_VALUE_BYTES_MAX)


def open_proposals(state: StateView) -> list[OrganisationProposal]:
    """Return the stored proposals, oldest first. Those that have lapsed stay until the next one is made."""
    return [decode_proposal(data) for _, data in state.scan(state_keys.ORGANISATION_PROPOSAL)]


def propose(operation: OrganisationPropose, call: Call, state: StateView) -> Outcome:
    """Execute `OrganisationPropose`; see that class for the refusal codes."""
    action, changed = operation.action, Overlay(state)
    proposer = _voter(action, call, state)
    if not all(map(is_public_key, _new_keys(action))):
        raise Refused(Code.E_FORMAT)
    _run(action, (one.account for one in directory.organisations(state)), call, state)  # Could it ever succeed?
    changed.apply(_closing([one for one in open_proposals(state) if one.until_ms < call.time_ms], state))
    others = open_proposals(changed)
    proposal, events = next((one for one in others if one.action == action), None), []
    if proposal is None:
        if (
            sum(one.proposer == proposer.id and type(one.action) is type(action) for one in others)
            >= OPEN_PER_MEMBER_MAX
        ):
            raise Refused(Code.E_QUOTA)
        board = board_of(state)
        number = board.newest + 1
        proposal = OrganisationProposal(number, proposer.id, action, Millis(call.time_ms + limits.PROPOSAL_VOTE_MS))
        changed.apply({ledger_keys.BOARD: encode(replace(board, newest=number))})
        changed.apply({state_keys.ORGANISATION_PROPOSALS: encode((*(one.number for one in others), number))})
        events.append(encode(ProposalMade(number, proposer.id)))
    voted = _agree(proposal, proposer, call, changed)
    return Outcome({**changed.freeze(), **voted.writes}, [*events, *voted.events])


def act(action: Action, call: Call, state: StateView) -> Outcome:
    """Execute an action, and close the proposals about that organisation: their votes were about its former state."""
    outcome = _ACTIONS[type(action)](action, call, state)
    outdated = [one for one in open_proposals(state) if one.action.organisation == action.organisation]
    return Outcome({**outcome.writes, **_closing(outdated, state)}, outcome.events)


@dataclass(frozen=True, slots=True)
class Voting:
    """The contracts for proposals about organisations. Votes on other proposals go to `governance`."""

    governance: Governance

    @property
    def contracts(self) -> Contracts:
        return {OrganisationPropose: propose, CastVote: self.vote, **dict.fromkeys(get_args(Action), act)}

    def vote(self, operation: CastVote, call: Call, state: StateView) -> Outcome:
        """Count a vote. Refuse with E_ROLE, E_EXPIRED, E_DUP (already in favour) or the action's own codes."""
        data = state.get(state_keys.organisation_proposal(operation.number))
        if data is None:
            return self.governance.vote(operation, call, state)
        proposal = decode_proposal(data)
        voter = _voter(proposal.action, call, state)
        if proposal.until_ms < call.time_ms:
            raise Refused(Code.E_EXPIRED)
        return _agree(proposal, voter, call, state) if operation.agrees else _reject(proposal, voter, state)


def _voter(action: Action, call: Call, state: StateView) -> Organisation:
    voter = directory.require_organisation(call, state)
    if voter.id == action.organisation:
        raise Refused(Code.E_ROLE)
    return voter


def _agree(proposal: OrganisationProposal, voter: Organisation, call: Call, state: StateView) -> Outcome:
    """Add a vote, and adopt the proposal if it has its majority. A repeated vote recounts, as members may change."""
    votes, changed = dict(proposal.votes) | {voter.id: voter.account}, Overlay(state)
    counted = replace(proposal, votes=tuple(sorted(votes.items())))
    changed.apply({state_keys.organisation_proposal(proposal.number): encode(counted)})
    voted = encode(Voted(proposal.number, voter.id, True))
    try:
        done = _run(proposal.action, votes.values(), call, changed)
    except Refused as refusal:
        if refusal.code is not Code.E_ROLE:  # E_ROLE means that there is no majority yet.
            raise
        if counted == proposal:
            raise Refused(Code.E_DUP) from refusal
        return Outcome(changed.freeze(), [voted])
    return Outcome(done.writes, [voted, encode(OrganisationProposalAdopted(proposal.number)), *done.events])


def _reject(proposal: OrganisationProposal, voter: Organisation, state: StateView) -> Outcome:
    """Take back a vote. The proposal ends only with its last vote, so that a proposer cannot void the others' votes."""
    left = replace(proposal, votes=tuple(vote for vote in proposal.votes if vote[0] != voter.id))
    if not left.votes:
        return Outcome(_closing([proposal], state), [encode(ProposalWithdrawn(proposal.number))])
    key = state_keys.organisation_proposal(proposal.number)
    return Outcome({key: encode(left)}, [encode(Voted(proposal.number, voter.id, False))])


def _run(action: Action, voters: Iterable[AccountKey], call: Call, state: StateView) -> Outcome:
    """Execute an action as if the voters and its new key had cosigned. A key that is not new gets E_DUP."""
    return act(action, replace(call, cosigners=(*voters, *_new_keys(action))), state)


def _new_keys(action: Action) -> tuple[AccountKey, ...]:
    return (action.account,) if isinstance(action, OrganisationRegister | OrganisationRekey) else ()


def _closing(proposals: list[OrganisationProposal], state: StateView) -> Writes:
    if not proposals:
        return {}
    ended = [one.number for one in proposals]
    left = tuple(one for one in decode_numbers(state.get(state_keys.ORGANISATION_PROPOSALS)) if one not in ended)
    return {
        **dict.fromkeys(map(state_keys.organisation_proposal, ended)),
        state_keys.ORGANISATION_PROPOSALS: encode(left),
    }
