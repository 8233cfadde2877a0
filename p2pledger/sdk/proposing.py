"""Propose a change of the validators or the parameters, and explain why the chain refuses one."""

from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.client.fresh import fresh_state
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.members import Membership, lost_by, membership
from p2pledger.client.proposal_rows import describe_change
from p2pledger.client.share_guard import guard_shares
from p2pledger.execution import keys
from p2pledger.execution.governance import ProposalMade, Propose, ProposeParameters
from p2pledger.execution.proposals import Change, ExtendedParametersChange, SeatsChange, following, is_own
from p2pledger.health.key_release.lost_shares import LostShares
from p2pledger.primitives.errors import Code, Refused, Rejected
from p2pledger.wallet.consents import events_of

_NOT_A_MEMBER = (
    "only members can make, see and vote on proposals. To be admitted, send your card.json to a member, who runs "
    "'member admit' and follows the vote with 'proposal list'; 'p2pledger doctor' shows your own node's state"
)


class Proposed(NamedTuple):
    """A proposal that the chain has accepted."""

    before: Membership
    number: int
    is_decided: bool
    """Whether the change is the proposer's own affair, and so needs no vote."""
    lost: LostShares


async def visible_membership(ledger: LedgerClient) -> Membership:
    """Fetch the validators and the proposals. If the caller is no member, add advice to the refusal."""
    try:
        return await membership(ledger)
    except Rejected as refusal:
        if refusal.code is Code.E_ROLE:
            refusal.add_note(_NOT_A_MEMBER)
        raise


async def fresh_membership(ledger: LedgerClient) -> Membership:
    """Like `visible_membership`, for commands that act on it. Raise Stale if it may lack a change or a proposal."""
    with suppress(Rejected):  # `visible_membership` explains the refusal.
        await fresh_state(ledger, keys.ADOPTED)
        await fresh_state(ledger, keys.BOARD)
    return await visible_membership(ledger)


async def submit_proposal(
    ledger: LedgerClient,
    own: bytes,
    change: Callable[[Membership], Change],
    announce: Callable[[NextEpochConfig, Change], None],
    say: Callable[[str], None],
) -> Proposed:
    """Propose a change on behalf of the organisation `own`. `announce` sees a valid change before it is sent."""
    found = await fresh_membership(ledger)
    wanted = change(found)
    # Check locally first, to get a full error message instead of the chain's refusal code.
    following(wanted, found.present, found.present.first)
    announce(found.present, wanted)
    lost = await lost_by(ledger, found, wanted)
    await guard_shares(ledger, found, wanted, lost, say)
    try:
        receipt = await ledger.submit(
            ProposeParameters(wanted.parameters) if isinstance(wanted, ExtendedParametersChange) else Propose(wanted)
        )
    except Refused as refusal:
        if refusal.code is Code.E_QUOTA:
            refusal.add_note(_why_no_more_proposals(found, own))
        elif refusal.code is Code.E_DUP:
            refusal.add_note(_why_duplicate(found, wanted))
        raise
    made = next(event for event in events_of(receipt.executed) if isinstance(event, ProposalMade))
    return Proposed(found, made.number, is_own(wanted, own, found.present), lost)


def _why_no_more_proposals(found: Membership, own: bytes) -> str:

    for one in found.open:
        if one.organisation == own:
            return (
                f"a member can have one open proposal, and yours is number {one.number}: "
                f"{describe_change(found, one.change)}. Wait for it, or withdraw it with 'proposal reject {one.number}'"
            )
    return "a member can have one open proposal, and can change its own validators once a day; see 'proposal list'"


def _why_duplicate(found: Membership, wanted: Change) -> str:

    if not isinstance(wanted, SeatsChange):
        return "nothing would change: the chain already has these values"
    for one in found.open:
        if isinstance(one.change, SeatsChange) and any(newcomer in one.change.coming for newcomer in wanted.coming):
            return (
                f"{found.name(one.organisation)} has already proposed this card, in proposal {one.number}: "
                f"{describe_change(found, one.change)}. Wait for the vote ('proposal list'), or ask that member to "
                f"withdraw it with 'proposal reject {one.number}' and then run this command again"
            )
    return (
        "the keys on this card are in an open proposal ('proposal list'), or have been a validator's before ('member "
        "list'). To bring a former validator back, create a new key with 'node new-consensus-key'"
    )
