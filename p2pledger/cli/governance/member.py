"""`p2pledger member`: list the validators, propose changes to them, and suspend or resume an organisation."""

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.drafts import make_draft
from p2pledger.cli.common.groups import CommandGroup, LazyCommands
from p2pledger.cli.common.output import say
from p2pledger.cli.common.own_node import GIVE_UP_LINES, require_other_copies
from p2pledger.cli.common.values import DurationValue, Hex
from p2pledger.cli.governance.proposing import fetch_membership, propose
from p2pledger.primitives.errors import InvalidInput, Unavailable

if TYPE_CHECKING:
    from collections.abc import Sequence

    from p2pledger.chain.member_names import NamedMember
    from p2pledger.chain.new_member import CandidateValidator
    from p2pledger.chain.validators import Validator
    from p2pledger.client.members import Membership
    from p2pledger.execution.proposals import Change
    from p2pledger.health.identity.organisation_proposals import Action
    from p2pledger.primitives.ids import ValidatorId

_GIVE_UP = click.option(
    "--give-up-records",
    is_flag=True,
    help="Continue even if too few key shares would remain, so that readers could never decrypt some records again.",
)
_WITH = click.option(
    "--with",
    "others",
    multiple=True,
    metavar="NAME",
    help="Write a draft for this member to sign, instead of making a proposal. Can be repeated.",
)

_VALID_FOR = click.option(
    "--valid-for",
    "valid_ms",
    type=DurationValue(),
    default="12h",
    show_default=True,
    help="How long the draft stays valid; less than 24h.",
)
_TO = click.option("--to", "target", type=FILE, help="Write a draft to this file. [default with --with: stdout]")
_SUBCOMMANDS = {
    "addresses": "governance.addresses:list_addresses",
    "publish": "governance.addresses:publish",
    "hand-over": "node.handover:hand_over",
    "take-over": "node.handover:take_over",
    "backup": "node.member_backup:backup",
    "drill": "node.member_backup:drill",
    "losses": "node.member_backup:losses",
    "restore": "node.member_backup:restore",
    "setup": "node.member_setup:setup",
}


@click.group(cls=CommandGroup, commands=LazyCommands(_SUBCOMMANDS))
def member() -> None:
    """List, admit, remove and suspend members; back up and restore your own.

    'admit', 'remove', 'leave' and 'replace' change the validator set through a proposal; see 'proposal list'.
    'suspend', 'resume' and 'rekey' act on an organisation's accounts and people instead, and leave its validators in
    place.
    """


@member.command("list")
@with_connection
def list_members(connection: Connection) -> None:
    """List the validators, and any change that has been adopted for the next epoch.

    \b
    Example:
      p2pledger member list
    """
    found = fetch_membership(connection)
    rows = [_row(found, seat) for seat in found.present.validators]
    connection.session.show_all(rows, ["member", "organisation", "validator", "node"])
    if found.following is not None:
        names = ", ".join(sorted(found.name(seat.organisation) for seat in found.following.validators))
        say(f"from height {found.following.first} on, with protocol version {found.following.rules}: {names}")


@member.command("admit")
@click.argument("cards", nargs=-1, required=True, type=FILE)
@with_connection
def admit(connection: Connection, cards: tuple[Path, ...]) -> None:
    """Propose to admit the new members in CARDS as validators.

    A new member creates its card with 'node init'.

    \b
    Example:
      p2pledger member admit corner-clinic.json
    """
    from p2pledger.chain.member_names import check_names_differ
    from p2pledger.execution.proposals import SeatsChange

    coming = tuple(_newcomer(card) for card in cards)

    def change(found: "Membership") -> "Change":
        for newcomer in coming:
            if any(seat.id == newcomer.validator for seat in found.present.validators):
                raise InvalidInput(f"{newcomer.name} has already been admitted with this card; see 'member list'")
        check_names_differ([*found.names.values(), *(newcomer.name for newcomer in coming)])
        return SeatsChange((), coming)

    propose(connection, change)


@member.command("register")
@click.argument("card", type=FILE)
@_WITH
@_TO
@_VALID_FOR
@with_connection
def register(connection: Connection, card: Path, others: tuple[str, ...], target: Path | None, valid_ms: int) -> None:
    """Propose to admit the organisation on CARD without a validator.

    It can then keep records and register patients and staff. More than half of the active organisations, counting
    yours, must agree. A draft (--with, --to) needs the new organisation's signature too.

    \b
    Example:
      p2pledger member register clinic.json
    """
    from p2pledger.chain.member_names import check_names_differ
    from p2pledger.health.identity.directory import OrganisationRegister

    new = _newcomer(card)
    check_names_differ([*(one.name for one in connection.members()), new.name])
    operation = OrganisationRegister(new.organisation, new.name, new.kind, new.account, new.box)
    _propose_or_draft(connection, operation, others, (new.account,), target, valid_ms)


@member.command("remove")
@click.argument("name")
@_GIVE_UP
@GIVE_UP_LINES
@with_connection
def remove(connection: Connection, name: str, give_up_records: bool, give_up_lines: bool) -> None:
    """Propose to remove the validators of the member NAME.

    The member's people, accounts and open accesses keep working; use 'member suspend' to stop those. If nobody runs its
    vault any more, only patients can decrypt its records, from copies.

    A removed node can keep following the chain. To bring it back with the same home, run 'node new-consensus-key' there
    and then 'member admit'.

    \b
    Example:
      p2pledger member remove "Corner Clinic"
    """
    from p2pledger.execution.proposals import SeatsChange

    if not give_up_lines:
        require_other_copies(connection, [seat.node for seat in _validators_of(fetch_membership(connection), name)])
    propose(connection, lambda found: SeatsChange(_ids(_validators_of(found, name)), (), give_up_records))


@member.command("leave")
@_GIVE_UP
@GIVE_UP_LINES
@with_connection
def leave(connection: Connection, give_up_records: bool, give_up_lines: bool) -> None:
    """Withdraw this organisation's validators from the consortium.

    This needs no vote. If you keep records, keep the node and the vault service running: the node goes on following the
    chain without voting, and readers still reach the vault. To close down altogether, use 'member hand-over' next.
    """
    from p2pledger.execution.proposals import SeatsChange

    own = connection.home().card.organisation.hex()
    if not give_up_lines:
        require_other_copies(connection, [seat.node for seat in _validators_of(fetch_membership(connection), own)])
    propose(connection, lambda found: SeatsChange(_ids(_validators_of(found, own)), (), give_up_records))
    say("if you keep records, keep your node and vault service running, or pass them on with 'member hand-over'")


@member.command("replace")
@click.argument("card", type=FILE)
@click.option(
    "--validator", metavar="HEX", help="The consensus key of the validator to replace, if the member has several."
)
@_GIVE_UP
@GIVE_UP_LINES
@with_connection
def replace(
    connection: Connection, card: Path, validator: str | None, give_up_records: bool, give_up_lines: bool
) -> None:
    """Replace a member's validator with the new machine or keys on CARD.

    An organisation can replace its own validator without a vote, once a day. The card comes from 'node
    init-replacement', or from 'node new-consensus-key' if only that key changes.
    """
    from p2pledger.execution.proposals import SeatsChange

    newcomer = _newcomer(card)

    def change(found: "Membership") -> "Change":
        seats = _validators_of(found, newcomer.organisation.hex())
        leaving = [seat for seat in seats if validator is None or seat.id.hex() == validator.lower()]
        if len(leaving) != 1:
            keys = ", ".join(seat.id.hex() for seat in seats)
            raise InvalidInput(f"use --validator to choose which validator of {newcomer.name!r} to replace: {keys}")
        return SeatsChange(_ids(leaving), (newcomer,), give_up_records)

    try:
        seats = () if give_up_lines else _validators_of(fetch_membership(connection), newcomer.organisation.hex())
        nodes = [seat.node for seat in seats if validator is None or seat.id.hex() == validator.lower()]
        if nodes and newcomer.node not in nodes:  # With only a new consensus key, the node keeps its disk.
            require_other_copies(connection, nodes)
        propose(connection, change)
    except Unavailable as error:
        if connection.node_texts or connection.home().node != newcomer.node:
            raise
        raise Unavailable(
            f"{error}. A new machine's node is admitted only after this command, so send it through another member's "
            "node: add --node HOST:PORT=MEMBER"
        ) from error
    if newcomer.organisation != connection.home().card.organisation:
        say(
            f"this needs a vote because the card belongs to {newcomer.name}. To do without one, withdraw the proposal "
            f"with 'proposal reject', and let {newcomer.name} run 'member replace' with its own keys"
        )


@member.command("suspend")
@click.argument("name")
@_WITH
@_TO
@_VALID_FOR
@with_connection
def suspend(connection: Connection, name: str, others: tuple[str, ...], target: Path | None, valid_ms: int) -> None:
    """Propose to suspend the organisation NAME and all its people.

    More than half of the other members, and at least two, must agree with 'proposal agree'. Before protocol version 3
    they sign a draft instead (--with). The member's validators stay in place; use 'member remove' to remove them.

    \b
    Example:
      p2pledger member suspend "Corner Clinic"
    """
    from p2pledger.health.identity.membership import OrganisationSuspend

    _propose_or_draft(connection, OrganisationSuspend(connection.organisation_id(name)), others, (), target, valid_ms)


@member.command("resume")
@click.argument("name")
@_WITH
@_TO
@_VALID_FOR
@with_connection
def resume(connection: Connection, name: str, others: tuple[str, ...], target: Path | None, valid_ms: int) -> None:
    """Propose to end NAME's suspension.

    It needs the same votes as 'member suspend'.
    """
    from p2pledger.health.identity.membership import OrganisationResume

    _propose_or_draft(connection, OrganisationResume(connection.organisation_id(name)), others, (), target, valid_ms)


@member.command("rekey")
@click.argument("name")
@click.option("--account", required=True, type=Hex(32), help="The new account key. A draft also needs its signature.")
@click.option("--box", required=True, type=Hex(32), help="The new box (encryption) key.")
@_WITH
@_TO
@_VALID_FOR
@with_connection
def rekey(
    connection: Connection,
    name: str,
    account: bytes,
    box: bytes,
    others: tuple[str, ...],
    target: Path | None,
    valid_ms: int,
) -> None:
    """Propose to replace the keys of the suspended organisation NAME.

    It needs the same votes as 'member suspend'. The suspended organisation gets its new keys from 'keys next'. Before
    voting, each member should confirm with it that 'proposal list' shows those keys.

    An organisation that still controls its account key replaces it by itself, with 'keys rotate'.
    """
    from p2pledger.health.identity.membership import OrganisationRekey
    from p2pledger.primitives.ids import AccountKey

    operation = OrganisationRekey(connection.organisation_id(name), AccountKey(account), box)
    _propose_or_draft(connection, operation, others, (account,), target, valid_ms)


def _propose_or_draft(
    connection: Connection,
    operation: "Action",
    others: tuple[str, ...],
    more: tuple[bytes, ...],
    target: Path | None,
    valid_ms: int,
) -> None:
    """Propose an operation or, if the options ask for one, write a draft of it for the others to cosign."""
    from p2pledger.cli.governance.organisation_proposals import propose_action

    if not others and target is None:
        propose_action(connection, operation)
        return
    cosigners: list[bytes | NamedMember] = [*(connection.member(other) for other in others), *more]
    make_draft(connection, connection.organisation().account, operation, cosigners, target, valid_ms)


def _row(found: "Membership", seat: "Validator") -> dict[str, Any]:
    return {
        "member": found.name(seat.organisation),
        "organisation": seat.organisation,
        "validator": seat.id,
        "node": seat.node,
    }


def _validators_of(found: "Membership", text: str) -> "list[Validator]":
    """Return the validators of the member with this name or id. Raise InvalidInput if there is no such member."""
    from p2pledger.chain.member_names import organisation_named

    seated = {seat.organisation: found.name(seat.organisation) for seat in found.present.validators}
    organisation = organisation_named(seated, text)
    return [seat for seat in found.present.validators if seat.organisation == organisation]


def _ids(seats: "Sequence[Validator]") -> "tuple[ValidatorId, ...]":
    return tuple(sorted(seat.id for seat in seats))


def _newcomer(path: Path) -> "CandidateValidator":
    from p2pledger.chain.new_member import CandidateValidator
    from p2pledger.home.files import read_text
    from p2pledger.node.genesis.ceremony import card_from_json

    return CandidateValidator.of(card_from_json(read_text(path), str(path)))
