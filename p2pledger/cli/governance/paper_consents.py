"""`p2pledger chain paper-consents`: show and vote on whether paper consents open records to other organisations."""

from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import say
from p2pledger.primitives.errors import Code, Refused

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.health.enrolment.policy import PaperPolicy

_REACH = {False: "custodian", True: "consortium"}


@click.group("paper-consents", cls=CommandGroup)
def paper_consents() -> None:
    """Decide whether paper consents open records to other organisations.

    A hospital can record a consent that a patient without a wallet gave on paper. By default, only that hospital's own
    staff can use it. Needs protocol version 3.
    """


@paper_consents.command("status")
@with_connection
def status(connection: Connection) -> None:
    """Show how far paper consents reach, and who has voted to change that."""
    _show(connection, connection.ask(connection.anybody(), _policy))


@paper_consents.command("vote")
@click.argument("reach", type=click.Choice(list(_REACH.values())))
@with_connection
def vote(connection: Connection, reach: str) -> None:
    """Vote for paper consents to reach only their custodian's staff, or the whole consortium.

    The setting changes as soon as more than half of the active members have voted for the change within 14 days. It
    then applies to existing paper consents too. Vote for the current setting to withdraw your vote.

    This vote is not a numbered proposal, so 'proposal agree' does not cast it.

    \b
    Example:
      p2pledger chain paper-consents vote consortium
    """
    from p2pledger.client.patients import require_enrolment
    from p2pledger.health.enrolment.policy import PaperConsentVote

    async def work(ledger: "LedgerClient") -> "PaperPolicy":
        await require_enrolment(ledger, "recording paper consents")
        try:
            await ledger.submit(PaperConsentVote(reach == _REACH[True]))
        except Refused as error:
            if error.code is not Code.E_DUP:
                raise
            say("that is already the setting, and you had no vote against it")
        return await _policy(ledger)

    _show(connection, connection.ask(connection.organisation().account, work))


async def _policy(ledger: "LedgerClient") -> "PaperPolicy":
    from p2pledger.client.patients import require_enrolment
    from p2pledger.health import state_keys
    from p2pledger.health.enrolment.policy import decode_policy

    await require_enrolment(ledger, "recording paper consents")
    return decode_policy(await ledger.current(state_keys.PAPER_POLICY))


def _show(connection: Connection, policy: "PaperPolicy") -> None:
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.records.audit import words

    voters = [words.organisation(voter, connection.members()) for voter in policy.voters(now_ms())]
    connection.session.show({"reach": _REACH[policy.opens], "votes for a change": sorted(voters)})
