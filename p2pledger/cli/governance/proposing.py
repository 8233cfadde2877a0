"""Submit the proposal that a command has made, and explain the outcome."""

from functools import partial
from typing import TYPE_CHECKING

from p2pledger.cli.common.connection import Connection
from p2pledger.cli.common.output import say
from p2pledger.cli.governance.vote_warnings import warn_of_change

if TYPE_CHECKING:
    from collections.abc import Callable

    from p2pledger.client.ledger import LedgerClient
    from p2pledger.client.members import Membership
    from p2pledger.execution.proposals import Change
    from p2pledger.health.key_release.lost_shares import LostShares
    from p2pledger.sdk.proposing import Proposed


def fetch_membership(connection: Connection) -> "Membership":
    """Fetch the validator set and the open proposals, as proven by the last checkpoint."""
    from p2pledger.sdk.proposing import visible_membership

    return connection.ask(connection.organisation().account, visible_membership)


def propose(connection: Connection, change: "Callable[[Membership], Change]") -> None:
    """Propose a change on behalf of this home's organisation, and tell the user what happens next."""
    from p2pledger.sdk.proposing import submit_proposal

    own = connection.home().card.organisation

    async def work(ledger: "LedgerClient") -> "Proposed":
        return await submit_proposal(ledger, own, change, partial(warn_of_change, ledger.founding), say)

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
