"""`p2pledger contract readers`: let an organisation's own services and staff read contracts' rows and events."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, get_args

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.values import Hex
from p2pledger.health.vocabulary import IdentityKind, Role
from p2pledger.primitives.errors import Code, InvalidInput

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.health.deployed.readers import ContractReadersSet, ReaderGrant

_GRANT_ADVICE = {
    Code.E_ROLE: "an organisation can let only its own staff and services read, and no patients",
    Code.E_NOT_FOUND: "there is no such identity, or no such contract; see 'contract list'",
    Code.E_DUP: "you have made this grant already; see 'contract readers list'",
    Code.E_QUOTA: "you have too many grants; replace those for single identities with one for a role",
}
_WITHDRAW_ADVICE = {Code.E_NOT_FOUND: "you have no grant with exactly these options; see 'contract readers list'"}


@click.group(cls=CommandGroup)
def readers() -> None:
    """Let your own services and staff read contracts' rows and events."""


def _with_grant_options(command: Callable[..., None]) -> Callable[..., None]:
    kinds = [kind for kind in get_args(IdentityKind) if kind != "patient"]
    options = (
        click.option("--identity", type=Hex(16), help="The id of one service or staff member."),
        click.option("--kind", type=click.Choice(kinds), help="All your identities of this kind."),
        click.option("--role", type=click.Choice(get_args(Role)), help="All your identities that hold this role."),
        click.option(
            "--contract", "name", help="The contract, policy or template. [default: all contracts, and no others]"
        ),
    )
    for option in reversed(options):
        command = option(command)
    return command


@readers.command()
@_with_grant_options
@with_connection
def grant(connection: Connection, identity: bytes | None, kind: Any, role: Any, name: str | None) -> None:
    """Let an identity, or all of a kind or role, read every row and event of a contract.

    With both --kind and --role, a reader needs both. Suspending an identity, or the end of its role, stops its reading.

    \b
    Example:
      p2pledger contract readers grant --role physician --contract authorisations
    """
    from p2pledger.health.deployed.readers import ContractReadersSet

    wanted = _grant_of(identity, kind, role, name)
    _submit(connection, ContractReadersSet(wanted.readers, wanted.contract, True))


@readers.command()
@_with_grant_options
@with_connection
def withdraw(connection: Connection, identity: bytes | None, kind: Any, role: Any, name: str | None) -> None:
    """Withdraw the grant that has exactly these options.

    It prints the grants that are left, because one of them may still cover the same readers.
    """
    from p2pledger.health.deployed.readers import ContractReadersSet

    unwanted = _grant_of(identity, kind, role, name)
    _submit(connection, ContractReadersSet(unwanted.readers, unwanted.contract, False))


@readers.command("list")
@with_connection
def list_grants(connection: Connection) -> None:
    """List whom your organisation lets read."""
    _show(connection, connection.ask(connection.organisation().account, _own_grants))


def _grant_of(identity: bytes | None, kind: Any, role: Any, name: str | None) -> "ReaderGrant":
    from p2pledger.health.deployed.catalogue import check_name
    from p2pledger.health.deployed.readers import OneReader, ReaderGrant, ReaderGroup

    if (identity is None) == (kind is None and role is None):
        raise click.UsageError("name the readers either with --identity, or with --kind, --role or both")
    if name is not None:
        check_name(name)
    return ReaderGrant(ReaderGroup(kind, role) if identity is None else OneReader(identity), name)


def _submit(connection: Connection, operation: "ContractReadersSet") -> None:
    from p2pledger.cli.contracts.display import with_advice
    from p2pledger.client.fresh import has_operation

    async def work(ledger: "LedgerClient") -> "tuple[ReaderGrant, ...]":
        if not await has_operation(ledger, type(operation)):
            raise InvalidInput("readers of contracts need protocol version 4; see 'p2pledger chain upgrade status'")
        with with_advice(_GRANT_ADVICE if operation.may_read else _WITHDRAW_ADVICE):
            await ledger.submit(operation)
        return await _own_grants(ledger)

    _show(connection, connection.ask(connection.organisation().account, work))


async def _own_grants(ledger: "LedgerClient") -> "tuple[ReaderGrant, ...]":
    from p2pledger.client.contracts import fetch_reader_grants

    own = await ledger.whoami()
    if own.role != "organisation" or own.identity is None:
        raise InvalidInput("this key is not an organisation's current key on this chain; see 'p2pledger doctor'")
    return await fetch_reader_grants(ledger, own.identity)


def _show(connection: Connection, grants: "tuple[ReaderGrant, ...]") -> None:
    from p2pledger.health.deployed.readers import OneReader

    rows = []
    for one in grants:
        who = one.readers
        named = (who.did.hex(), None, None) if isinstance(who, OneReader) else (None, who.kind, who.role)
        contract = "(all)" if one.contract is None and connection.session.form == "table" else one.contract
        rows.append({"contract": contract, **dict(zip(("identity", "kind", "role"), named, strict=True))})
    connection.session.show_all(rows, ["contract", "identity", "kind", "role"])
