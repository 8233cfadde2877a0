"""`p2pledger member`: who has a seat, and proposals to change that, the parameters or the rules."""

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import Hex
from p2pledger.cli.governance.proposals import fetch_membership, propose
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from collections.abc import Sequence

    from p2pledger.chain.member_names import NamedMember
    from p2pledger.chain.new_member import Newcomer
    from p2pledger.chain.validators import Validator
    from p2pledger.client.members import Membership
    from p2pledger.execution.proposals import Change
    from p2pledger.primitives.codec import Record
    from p2pledger.primitives.ids import ValidatorId

_GIVE_UP = click.option(
    "--give-up-records",
    is_flag=True,
    help="Go on even if records then stay shut for ever, because too few shares stay.",
)
_WITH = click.option(
    "--with", "others", multiple=True, required=True, metavar="NAME", help="A member that agrees; repeat."
)

_TO = click.option("--to", "target", type=FILE, help="Write the draft here. [default: stdout]")


@click.group(cls=CommandGroup)
def member() -> None:
    """Show who has a seat, and propose changes. The others vote with 'proposals'."""


@member.command("list")
@with_connection
def list_members(connection: Connection) -> None:
    """Show who has a seat, and what has been adopted for the next epoch."""
    found = fetch_membership(connection)
    rows = [_row(found, seat) for seat in found.present.validators]
    connection.session.show_all(rows, ["member", "organisation", "validator", "node"])
    if found.following is not None:
        names = ", ".join(sorted(found.name(seat.organisation) for seat in found.following.validators))
        say(f"from height {found.following.first} on, by rules {found.following.rules}: {names}")


@member.command("admit")
@click.argument("cards", nargs=-1, required=True, type=FILE)
@with_connection
def admit(connection: Connection, cards: tuple[Path, ...]) -> None:
    """Propose a seat for each of CARDS, which new members make with 'node init'."""
    from p2pledger.chain.member_names import check_names_differ
    from p2pledger.execution.proposals import SeatsChange

    coming = tuple(_newcomer(card) for card in cards)

    def change(found: "Membership") -> "Change":
        check_names_differ([*found.names.values(), *(newcomer.name for newcomer in coming)])
        return SeatsChange((), coming)

    propose(connection, change)


@member.command("remove")
@click.argument("name")
@_GIVE_UP
@with_connection
def remove(connection: Connection, name: str, give_up_records: bool) -> None:
    """Propose to take the seats of NAME.

    Its people, its accounts and their open accesses go on; 'member suspend' stops those. Where nobody has its vault any
    more, only patients can open its records, from copies.
    """
    from p2pledger.execution.proposals import SeatsChange

    propose(connection, lambda found: SeatsChange(_ids(_seats_of(found, name)), (), give_up_records))


@member.command("leave")
@_GIVE_UP
@with_connection
def leave(connection: Connection, give_up_records: bool) -> None:
    """Give up the seats of this home's organisation. Nobody votes on that."""
    from p2pledger.execution.proposals import SeatsChange

    own = connection.home().card.organisation.hex()
    propose(connection, lambda found: SeatsChange(_ids(_seats_of(found, own)), (), give_up_records))


@member.command("replace")
@click.argument("card", type=FILE)
@click.option("--validator", metavar="HEX", help="Which of its seats, if it has several: its consensus key.")
@_GIVE_UP
@with_connection
def replace(connection: Connection, card: Path, validator: str | None, give_up_records: bool) -> None:
    """Put a member's new machine or new keys, as on CARD, into its seat.

    An organisation replaces its own without a vote, once a day. Its card is from 'node init-replacement', or from
    'node new-consensus-key' to change nothing but that key.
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

    propose(connection, change)


@member.command("suspend")
@click.argument("name")
@_WITH
@_TO
@with_connection
def suspend(connection: Connection, name: str, others: tuple[str, ...], target: Path | None) -> None:
    """Draft the suspension of NAME and all its people. The others sign it with 'tx sign'.

    More than half of the other members must agree, and at least two.
    """
    from p2pledger.health.identity.membership import OrganisationSuspend

    _draft(connection, OrganisationSuspend(connection.organisation_id(name)), others, (), target)


@member.command("resume")
@click.argument("name")
@_WITH
@_TO
@with_connection
def resume(connection: Connection, name: str, others: tuple[str, ...], target: Path | None) -> None:
    """Draft the end of NAME's suspension, as for 'member suspend'."""
    from p2pledger.health.identity.membership import OrganisationResume

    _draft(connection, OrganisationResume(connection.organisation_id(name)), others, (), target)


@member.command("rekey")
@click.argument("name")
@click.option("--account", required=True, type=Hex(32), help="The new account key, which signs, too.")
@click.option("--box", required=True, type=Hex(32), help="The new box key.")
@_WITH
@_TO
@with_connection
def rekey(
    connection: Connection, name: str, account: bytes, box: bytes, others: tuple[str, ...], target: Path | None
) -> None:
    """Draft new keys for the suspended NAME, as for 'member suspend'."""
    from p2pledger.health.identity.membership import OrganisationRekey
    from p2pledger.primitives.ids import AccountKey

    operation = OrganisationRekey(connection.organisation_id(name), AccountKey(account), box)
    _draft(connection, operation, others, (account,), target)


def _draft(
    connection: Connection, operation: "Record", others: tuple[str, ...], more: tuple[bytes, ...], target: Path | None
) -> None:
    """A draft that this home's organisation has signed, for the others to cosign."""
    from p2pledger.cli.governance.tx import make_draft

    cosigners: list[bytes | NamedMember] = [*(connection.member(other) for other in others), *more]
    make_draft(connection, connection.organisation().account, operation, cosigners, target)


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
