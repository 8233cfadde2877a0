"""`p2pledger proposal`: make and list proposals, show what each is waiting for, and vote on them."""

from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import say
from p2pledger.cli.common.receipts import show_receipt
from p2pledger.cli.governance.proposing import propose
from p2pledger.cli.governance.vote_warnings import DEEPER_TREE_WARNING, deepens_tree, warn_of_change
from p2pledger.moved import names_of
from p2pledger.primitives.errors import Code, InvalidInput, Refused

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient, Receipt
    from p2pledger.client.members import Membership
    from p2pledger.execution.proposals import Change

_NUMBER = click.argument("number", type=click.IntRange(min=1))
_VOTE_ADVICE = {
    Code.E_DUP: "you have already voted this way on proposal {number}; 'proposal list' shows what it is waiting for",
    Code.E_NOT_FOUND: "there is no proposal {number}; 'proposal list' shows the open ones",
    Code.E_EXPIRED: "proposal {number} has expired; its member can propose the change again",
    Code.E_STATE: "proposal {number} takes no votes: it was adopted or withdrawn, or needs none; see 'proposal list'",
    Code.E_ROLE: "you cannot vote on proposal {number}: it concerns your own organisation, or you have no validator",
}


@click.group("proposal", cls=CommandGroup)
def proposal_group() -> None:
    """List proposals, vote on them and propose new parameters.

    'chain upgrade propose', 'contract propose' and 'member' commands such as 'admit' also make proposals.
    """


@proposal_group.command("list")
@with_connection
def list_proposals(connection: Connection) -> None:
    """List the open proposals, with the votes or nodes that each is waiting for.

    \b
    Example:
      p2pledger proposal list
    """
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.client.proposal_rows import open_proposals
    from p2pledger.client.share_guard import shortages
    from p2pledger.sdk.proposing import visible_membership

    async def work(ledger: "LedgerClient") -> "tuple[Membership, dict[int, str]]":
        found = await visible_membership(ledger)
        return found, await shortages(ledger, found, say)

    found, short = connection.ask(connection.organisation().account, work)
    rows = open_proposals(found, now_ms(), short)
    connection.session.show_all(rows, ["number", "change", "by", "waits for", "open until"])
    if found.following is not None:
        say(f"the next epoch begins at height {found.following.first}; no other proposal can be adopted until then")


@proposal_group.command("agree")
@_NUMBER
@with_connection
def agree(connection: Connection, number: int) -> None:
    """Vote for proposal NUMBER.

    You can change your vote until the proposal is decided.

    For a contract, 'contract agree' also checks the hash that you reviewed. The reach of paper consents has a vote
    of its own, 'chain paper-consents vote'.

    \b
    Example:
      p2pledger proposal agree 3
    """
    _vote(connection, number, agrees=True)


@proposal_group.command("reject")
@_NUMBER
@with_connection
def reject(connection: Connection, number: int) -> None:
    """Vote against proposal NUMBER, or withdraw it if it is your own."""
    _vote(connection, number, agrees=False)


@proposal_group.command("parameters")
@click.argument("settings", nargs=-1, required=True, metavar="KEY=VALUE...")
@with_connection
def parameters(connection: Connection, settings: tuple[str, ...]) -> None:
    """Propose new values for chain parameters.

    The keys are those that 'genesis show' lists. Parameters that you do not name keep their values.
    """
    from msgspec.structs import asdict

    from p2pledger.chain.genesis import EXTENDED_NAMES, ExtendedParameters
    from p2pledger.execution.proposals import ExtendedParametersChange, ParametersChange
    from p2pledger.node.genesis.ceremony import parse_parameters

    given = dict(_setting(text) for text in settings)

    def change(found: "Membership") -> "Change":
        present = {key: str(value) for key, value in asdict(found.present.parameters).items()}
        if given.keys().isdisjoint(EXTENDED_NAMES):
            present = {key: value for key, value in present.items() if key not in EXTENDED_NAMES}
        wanted = parse_parameters(present | given)
        if wanted.extended.tree_depth > found.present.parameters.extended.tree_depth:
            if "tree_step" not in given:
                raise InvalidInput(
                    "raise the depth with 'p2pledger chain tree-depth propose', which chooses a pace that suits the "
                    "size of the state, or also set tree_step"
                )
            say(DEEPER_TREE_WARNING)
        return ExtendedParametersChange(wanted) if isinstance(wanted, ExtendedParameters) else ParametersChange(wanted)

    propose(connection, change)


def _setting(text: str) -> tuple[str, str]:
    key, separator, value = text.partition("=")
    if not separator:
        raise InvalidInput(f"{text!r} is not KEY=VALUE")
    return key, value


def _vote(connection: Connection, number: int, agrees: bool) -> None:
    from p2pledger.client.share_guard import guard_shares
    from p2pledger.execution.governance import CastVote
    from p2pledger.sdk.proposing import fresh_membership

    async def work(ledger: "LedgerClient") -> "Receipt":
        found = await fresh_membership(ledger)  # This raises a clear error if the chain does not support proposals.
        for change in (one.change for one in found.open if agrees and one.number == number):
            warn_of_change(ledger.founding, found.present, change)
            if deepens_tree(found.present, change):
                say(f"{DEEPER_TREE_WARNING}. Until then, you can take your vote back with 'proposal reject {number}'")
            await guard_shares(ledger, found, change, found.lost[number], say)
        try:
            return await ledger.submit(CastVote(number, agrees))
        except Refused as refusal:
            if refusal.code in _VOTE_ADVICE:
                refusal.add_note(_VOTE_ADVICE[refusal.code].format(number=number))
            raise

    show_receipt(connection, connection.ask(connection.organisation().account, work).executed)


__getattr__ = names_of(__name__)
