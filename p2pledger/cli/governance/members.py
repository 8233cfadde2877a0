"""`p2pledger members`: who has a seat, and proposals to change that, the parameters or the rules."""

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.output import CommandGroup, say
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from p2pledger.chain.new_member import Newcomer
    from p2pledger.chain.validators import Validator
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.client.members import Membership
    from p2pledger.execution.proposals import Change
    from p2pledger.health.key_release.lost_shares import LostShares
    from p2pledger.primitives.ids import ValidatorId

_GIVE_UP = click.option(
    "--give-up-records",
    is_flag=True,
    help="Go on even if records then stay shut for ever, because too few shares stay.",
)


@click.group(cls=CommandGroup)
def members() -> None:
    """Show who has a seat, and propose changes. The others vote with 'proposals'."""


@members.command("list")
@with_connection
def list_members(connection: Connection) -> None:
    """Show who has a seat, and what has been adopted for the next epoch."""
    found = ask(connection)
    rows = [_row(found, seat) for seat in found.present.validators]
    connection.session.show_all(rows, ["member", "organisation", "validator", "node"])
    if found.following is not None:
        names = ", ".join(sorted(found.name(seat.organisation) for seat in found.following.validators))
        say(f"from height {found.following.first} on, by rules {found.following.rules}: {names}")


@members.command("admit")
@click.argument("cards", nargs=-1, required=True, type=FILE)
@with_connection
def admit(connection: Connection, cards: tuple[Path, ...]) -> None:
    """Propose a seat for each of CARDS, which new members make with 'member init'."""
    from p2pledger.chain.member_names import check_names_differ
    from p2pledger.execution.proposals import SeatsChange

    coming = tuple(_newcomer(card) for card in cards)

    def change(found: "Membership") -> "Change":
        check_names_differ([*found.names.values(), *(newcomer.name for newcomer in coming)])
        return SeatsChange((), coming)

    _propose(connection, change)


@members.command("remove")
@click.argument("name")
@_GIVE_UP
@with_connection
def remove(connection: Connection, name: str, give_up_records: bool) -> None:
    """Propose to take the seats of NAME.

    Its people, its accounts and their open accesses go on; 'member suspend' stops those. Where nobody has its vault any
    more, only patients can open its records, from copies.
    """
    _propose_end(connection, name, give_up_records)


@members.command("suspend")
@click.argument("name")
@_GIVE_UP
@with_connection
def suspend(connection: Connection, name: str, give_up_records: bool) -> None:
    """Propose that NAME has no seat until its trouble is over.

    To the chain this is 'members remove'. Its node follows meanwhile, and comes back with the same home: by 'member
    consensus-key' there, and 'members admit'.
    """
    _propose_end(connection, name, give_up_records)


@members.command("leave")
@_GIVE_UP
@with_connection
def leave(connection: Connection, give_up_records: bool) -> None:
    """Give up the seats of this home's organisation. Nobody votes on that."""
    from p2pledger.execution.proposals import SeatsChange

    own = connection.home().card.organisation.hex()
    _propose(connection, lambda found: SeatsChange(_ids(_seats_of(found, own)), (), give_up_records))


@members.command("replace")
@click.argument("card", type=FILE)
@click.option("--validator", metavar="HEX", help="Which of its seats, if it has several: its consensus key.")
@_GIVE_UP
@with_connection
def replace(connection: Connection, card: Path, validator: str | None, give_up_records: bool) -> None:
    """Put a member's new machine or new keys, as on CARD, into its seat.

    An organisation replaces its own without a vote, once a day. Its card is from 'member machine', or from 'member
    consensus-key' to change nothing but that key.
    """
    from p2pledger.execution.proposals import SeatsChange

    newcomer = _newcomer(card)

    def change(found: "Membership") -> "Change":
        seats = _seats_of(found, newcomer.organisation.hex())
        leaving = [seat for seat in seats if validator is None or seat.id.hex() == validator.lower()]
        if len(leaving) != 1:
            keys = ", ".join(seat.id.hex() for seat in seats)
            raise InvalidInput(f"say with --validator which seat of {newcomer.name!r} to replace: {keys}")
        return SeatsChange(_ids(leaving), (newcomer,), give_up_records)

    _propose(connection, change)


@members.command("parameters")
@click.argument("settings", nargs=-1, required=True, metavar="KEY=VALUE...")
@with_connection
def parameters(connection: Connection, settings: tuple[str, ...]) -> None:
    """Propose other parameters for the chain, as in 'genesis assemble'; those that are not named stay."""
    from msgspec.structs import asdict

    from p2pledger.execution.proposals import ParametersChange
    from p2pledger.node.genesis.ceremony import parse_parameters

    given = dict(_setting(text) for text in settings)

    def change(found: "Membership") -> "Change":
        present = {key: str(value) for key, value in asdict(found.present.parameters).items()}
        return ParametersChange(parse_parameters(present | given))

    _propose(connection, change)


@members.command("rules")
@with_connection
def rules(connection: Connection) -> None:
    """Propose the next rules. Nodes whose program does not know them are not ready."""
    from p2pledger.execution.proposals import RulesChange

    _propose(connection, lambda found: RulesChange(found.present.rules + 1))


def ask(connection: Connection) -> "Membership":
    """Who has a seat and what is proposed, as the last checkpoint proves it."""
    from p2pledger.client.members import membership

    return connection.ask(connection.organisation().account, membership)


def _propose_end(connection: Connection, name: str, give_up_records: bool) -> None:
    """Of the seats of NAME."""
    from p2pledger.execution.proposals import SeatsChange

    _propose(connection, lambda found: SeatsChange(_ids(_seats_of(found, name)), (), give_up_records))


def _propose(connection: Connection, change: "Callable[[Membership], Change]") -> None:
    """In the name of this home's organisation; then say how it goes on."""
    from p2pledger.client.members import lost_by, membership
    from p2pledger.execution.governance import ProposalMade, Propose
    from p2pledger.execution.proposals import following, is_own
    from p2pledger.wallet.consents import events_of

    own = connection.home().card.organisation

    async def work(ledger: "LedgerClient") -> "tuple[Membership, int, bool, LostShares]":
        found = await membership(ledger)
        wanted = change(found)
        following(wanted, found.present, found.present.first)  # says in words what the chain would refuse by a code
        lost = await lost_by(ledger, found, wanted)
        receipt = await ledger.submit(Propose(wanted))
        made = next(event for event in events_of(receipt.executed) if isinstance(event, ProposalMade))
        return found, made.number, is_own(wanted, own, found.present), lost

    found, number, is_decided, lost = connection.ask(connection.organisation().account, work)
    connection.session.show({"proposal": number})
    _tell(found, lost)
    if is_decided:
        say("nobody votes on this: it comes once enough nodes are ready. 'proposals list' shows for which it waits")
    else:
        say(f"next: the other members vote with 'proposals agree {number}' or 'proposals reject {number}'")


def _tell(found: "Membership", lost: "LostShares") -> None:
    """What has to be done before the change, or is lost by it."""
    if lost.joint_keys:
        say("it waits until the members have shared the joint key anew, which they do by themselves after each change")
    if lost.records:
        named = ", ".join(f"{count} of {found.name(one)}" for one, count in sorted(lost.records.items()))
        say(
            f"records that would stay shut, because too few shares of their one-time secrets are left: {named}. It "
            "waits until these have run 'record reseal'; only --give-up-records goes on without"
        )


def _row(found: "Membership", seat: "Validator") -> dict[str, Any]:
    return {
        "member": found.name(seat.organisation),
        "organisation": seat.organisation,
        "validator": seat.id,
        "node": seat.node,
    }


def _seats_of(found: "Membership", text: str) -> "list[Validator]":
    """Those of the member with this name or id; raises InvalidInput that lists the members."""
    from p2pledger.chain.member_names import organisation_named

    seated = {seat.organisation: found.name(seat.organisation) for seat in found.present.validators}
    organisation = organisation_named(seated, text)
    return [seat for seat in found.present.validators if seat.organisation == organisation]


def _ids(seats: "Sequence[Validator]") -> "tuple[ValidatorId, ...]":
    return tuple(sorted(seat.id for seat in seats))


def _newcomer(path: Path) -> "Newcomer":
    from p2pledger.chain.new_member import Newcomer
    from p2pledger.node.genesis.ceremony import card_from_json
    from p2pledger.node.home.home import read_text

    return Newcomer.of(card_from_json(read_text(path), str(path)))


def _setting(text: str) -> tuple[str, str]:
    key, separator, value = text.partition("=")
    if not separator:
        raise InvalidInput(f"{text!r} is not KEY=VALUE")
    return key, value
