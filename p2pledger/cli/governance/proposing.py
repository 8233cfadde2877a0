"""Submit the proposal that a command has made, and explain the outcome."""

from contextlib import suppress
from typing import TYPE_CHECKING

from p2pledger.cli.common.connection import Connection
from p2pledger.cli.common.output import say
from p2pledger.cli.governance.vote_warnings import warn_of_change
from p2pledger.primitives.errors import Code, Refused, Rejected

if TYPE_CHECKING:
    from collections.abc import Callable

    from p2pledger.client.ledger import LedgerClient
    from p2pledger.client.members import Membership
    from p2pledger.execution.proposals import Change
    from p2pledger.health.key_release.lost_shares import LostShares

_NOT_A_MEMBER = (
    "only members can make, see and vote on proposals. To be admitted, send your card.json to a member, who runs "
    "'member admit' and follows the vote with 'proposal list'; 'p2pledger doctor' shows your own node's state"
)


def fetch_membership(connection: Connection) -> "Membership":
    """Fetch the validator set and the open proposals, as proven by the last checkpoint."""
    return connection.ask(connection.organisation().account, visible_membership)


async def visible_membership(ledger: "LedgerClient") -> "Membership":
    """Fetch the validators and the proposals. If the caller is no member, add advice to the refusal."""
    from p2pledger.client.members import membership

    try:
        return await membership(ledger)
    except Rejected as refusal:
        if refusal.code is Code.E_ROLE:
            refusal.add_note(_NOT_A_MEMBER)
        raise


async def fresh_membership(ledger: "LedgerClient") -> "Membership":
    """Like `visible_membership`, for commands that act on it. Raise Stale if it may lack a change or a proposal."""
    from p2pledger.client.fresh import fresh_state
    from p2pledger.execution import keys

    with suppress(Rejected):  # `visible_membership` explains the refusal.
        await fresh_state(ledger, keys.ADOPTED)
        await fresh_state(ledger, keys.BOARD)
    return await visible_membership(ledger)


def propose(connection: Connection, change: "Callable[[Membership], Change]") -> None:
    """Propose a change on behalf of this home's organisation, and tell the user what happens next."""
    from p2pledger.client.members import lost_by
    from p2pledger.client.share_guard import guard_shares
    from p2pledger.execution.governance import ProposalMade, Propose, ProposeParameters
    from p2pledger.execution.proposals import ExtendedParametersChange, following, is_own
    from p2pledger.wallet.consents import events_of

    own = connection.home().card.organisation

    async def work(ledger: "LedgerClient") -> "tuple[Membership, int, bool, LostShares]":
        found = await fresh_membership(ledger)
        wanted = change(found)
        # Check locally first, to get a full error message instead of the chain's refusal code.
        following(wanted, found.present, found.present.first)
        warn_of_change(ledger.founding, found.present, wanted)
        lost = await lost_by(ledger, found, wanted)
        await guard_shares(ledger, found, wanted, lost, say)
        try:
            receipt = await ledger.submit(
                ProposeParameters(wanted.parameters)
                if isinstance(wanted, ExtendedParametersChange)
                else Propose(wanted)
            )
        except Refused as refusal:
            if refusal.code is Code.E_QUOTA:
                refusal.add_note(_why_no_more_proposals(found, own))
            elif refusal.code is Code.E_DUP:
                refusal.add_note(_why_duplicate(found, wanted))
            raise
        made = next(event for event in events_of(receipt.executed) if isinstance(event, ProposalMade))
        return found, made.number, is_own(wanted, own, found.present), lost

    found, number, is_decided, lost = connection.ask(connection.organisation().account, work)
    connection.session.show({"proposal": number})
    _warn_about_lost_shares(found, lost)
    if is_decided:
        say(
            "this needs no vote, and takes effect once enough nodes are ready. 'proposal list' shows which nodes it "
            "is waiting for"
        )
    else:
        say(f"next: the other members vote with 'proposal agree {number}' or 'proposal reject {number}'")


def _why_no_more_proposals(found: "Membership", own: bytes) -> str:
    from p2pledger.client.proposal_rows import describe_change

    for one in found.open:
        if one.organisation == own:
            return (
                f"a member can have one open proposal, and yours is number {one.number}: "
                f"{describe_change(found, one.change)}. Wait for it, or withdraw it with 'proposal reject {one.number}'"
            )
    return "a member can have one open proposal, and can change its own validators once a day; see 'proposal list'"


def _why_duplicate(found: "Membership", wanted: "Change") -> str:
    from p2pledger.client.proposal_rows import describe_change
    from p2pledger.execution.proposals import SeatsChange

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


def _warn_about_lost_shares(found: "Membership", lost: "LostShares") -> None:
    """Tell the user which keys and records must be shared again before the change can take effect."""
    from p2pledger.health.threshold_key.share_reports import FROM_VERSION

    if lost.joint_keys and found.present.rules < FROM_VERSION:
        say(
            "the change waits until the validators have reshared the threshold key, which they do automatically "
            "after each change"
        )
    if lost.records:
        named = ", ".join(f"{count} of {found.name(one)}" for one, count in sorted(lost.records.items()))
        say(
            f"too few shares of one-time secrets would remain to decrypt these records: {named}. The change waits "
            "until these custodians have run 'record reseal', unless it is proposed with --give-up-records"
        )
