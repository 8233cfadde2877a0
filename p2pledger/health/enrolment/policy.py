"""The consortium's vote on whether paper consents may open records to other organisations. By default they may not.

The setting is not among the chain parameters, because their encoding is part of every released genesis.
"""

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.identity import directory
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import Bytes16, Millis
from p2pledger.state.view import StateView


class PaperConsentVote(Record, frozen=True, tag=69):
    """Vote on whether paper consents may open records to organisations other than the custodian.

    Sent by an active organisation. The setting changes as soon as more than half of the active organisations have
    voted for the change within 14 days, and then applies to existing paper consents too. A vote for the current setting
    withdraws the sender's vote for the change.

    Refused with E_ROLE (not sent by an active organisation) or E_DUP (there is no vote to withdraw).
    """

    opens: bool


class PaperConsentVoted(Record, frozen=True, tag=69):
    """An organisation voted on whether paper consents may open records to other organisations."""

    organisation: Bytes16
    opens: bool
    is_adopted: bool
    """Whether this vote changed the setting."""


class PaperPolicy(Record, frozen=True):
    """Whether paper consents open records to other organisations, and the votes for changing that."""

    opens: bool = False
    votes: tuple[tuple[Bytes16, Millis], ...] = ()
    """The organisations that want the opposite, each with the time of its vote, sorted."""

    def voters(self, time_ms: int) -> dict[bytes, Millis]:
        """Return the votes that have not lapsed at this block time, by organisation."""
        return {voter: at_ms for voter, at_ms in self.votes if time_ms <= at_ms + limits.PROPOSAL_VOTE_MS}


def policy_of(state: StateView) -> PaperPolicy:
    """Return the setting in force, with the votes for changing it."""
    return decode_policy(state.get(state_keys.PAPER_POLICY))


def decode_policy(data: bytes | None) -> PaperPolicy:
    """Decode the state value under `state_keys.PAPER_POLICY`, which may be absent. Raises InvalidInput."""
    return PaperPolicy() if data is None else decode(PaperPolicy, data, limits.STATE_VALUE_BYTES_MAX)


def vote(operation: PaperConsentVote, call: Call, state: StateView) -> Outcome:
    """Execute `PaperConsentVote`; see that class for the refusal codes."""
    voter, before = directory.require_organisation(call, state).id, policy_of(state)
    votes = before.voters(call.time_ms)
    is_for_change = operation.opens != before.opens
    if is_for_change:
        votes[voter] = call.time_ms
    elif votes.pop(voter, None) is None:
        raise Refused(Code.E_DUP)
    active = [member.id for member in directory.organisations(state) if member.is_active]
    is_adopted = is_for_change and 2 * sum(member in votes for member in active) > len(active)
    after = PaperPolicy(operation.opens) if is_adopted else PaperPolicy(before.opens, tuple(sorted(votes.items())))
    event = PaperConsentVoted(voter, operation.opens, is_adopted)
    return Outcome({state_keys.PAPER_POLICY: encode(after)}, [encode(event)])


CONTRACTS: Contracts = {
    PaperConsentVote: vote,
}
