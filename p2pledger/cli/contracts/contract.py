"""`p2pledger contract`: the command group, and the commands that use what is deployed."""

from contextlib import aclosing
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup, LazyCommands
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import CursorValue
from p2pledger.cli.contracts.source_files import read_source
from p2pledger.primitives.errors import Code, InvalidInput

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.contracts.program import Function
    from p2pledger.health.wire.feed_api import Cursor

_CALL_ADVICE = {
    Code.E_STATE: "the contract has just been upgraded or retired; see 'contract show' before you call it again",
    Code.E_QUOTA: "if the contract's rows are full, the members can raise its quota with 'contract upgrade --mib'",
}
_SUBCOMMANDS = {
    "abi": "contracts.abi:abi",
    "readers": "contracts.readers:readers",
    "check": "contracts.deployment:check",
    "propose": "contracts.deployment:propose",
    "review": "contracts.deployment:review",
    "agree": "contracts.deployment:agree",
    "upgrade": "contracts.deployment:upgrade",
    "close": "contracts.deployment:close",
    "retire": "contracts.deployment:retire",
}


@click.group(cls=CommandGroup, commands=LazyCommands(_SUBCOMMANDS))
def contract() -> None:
    """Deploy and use the consortium's own contracts and policies."""


@contract.command("list")
@with_connection
def list_contracts(connection: Connection) -> None:
    """List the deployed contracts, policies and templates."""
    from p2pledger.client.contracts import list_deployments

    rows = [
        {"name": name, "use": one.use, "version": one.version, "status": one.status, "program": one.program}
        for name, one in connection.ask(connection.anybody(), list_deployments).items()
    ]
    connection.session.show_all(rows, ["name", "use", "version", "status"])


@contract.command()
@click.argument("name")
@click.option("--source-only", is_flag=True, help="Leave out the terms, so that line numbers match those of faults.")
@with_connection
def show(connection: Connection, name: str, source_only: bool) -> None:
    """Print the source that runs under NAME, and its terms."""
    from p2pledger.cli.contracts.display import show_source, terms
    from p2pledger.client.contracts import fetch_encoded_program, open_contract
    from p2pledger.contracts.printer import to_source
    from p2pledger.health.deployed import keys

    async def work(ledger: "LedgerClient") -> None:
        found = (await open_contract(ledger, name)).deployment
        facts = {"name": name, "version": found.version, "status": found.status, **terms(found)}
        if (await ledger.whoami()).role == "organisation":
            facts["bytes used"] = int.from_bytes((await ledger.state(keys.size(name)))[1] or b"", "big")
        source = to_source(await fetch_encoded_program(ledger, found.program))
        show_source(connection.session, {} if source_only else facts, source)

    connection.ask(connection.anybody(), work)


@contract.command()
@click.argument("name")
@click.argument("action")
@click.argument("pairs", nargs=-1, metavar="[PARAMETER=VALUE]...")
@click.option("--source", "file", type=FILE, help="The author's file, so that a fault names the line in that file.")
@with_connection
def call(connection: Connection, name: str, action: str, pairs: tuple[str, ...], file: Path | None) -> None:
    """Call ACTION of the contract NAME, and show its events.

    Write an Id in hexadecimal or as a member's name, and a Hash in hexadecimal. Separate the items of a tuple with
    commas, and the fields of a row with semicolons, as in lines='J1100;2,99213;1'.
    """
    from p2pledger.cli.contracts.display import describe_event, with_advice
    from p2pledger.client.contracts import EventDecoder, open_contract
    from p2pledger.health.deployed.calls import ContractEmitted
    from p2pledger.wallet.consents import events_of

    source = None if file is None else read_source(file)

    async def work(ledger: "LedgerClient") -> dict[str, Any]:
        opened, decoder = await open_contract(ledger, name, source), EventDecoder(ledger)
        with with_advice(_CALL_ADVICE):
            executed = (await opened.call(action, **_arguments(connection, opened.action(action), pairs))).executed
        emitted = [event for event in events_of(executed) if isinstance(event, ContractEmitted)]
        rows = [{"event": event.row, "fields": await decoder.fields(event)} for event in emitted]
        shown = list(map(describe_event, rows)) if connection.session.form == "table" else rows
        return {"transaction": executed.receipt.transaction, "height": executed.receipt.height, "events": shown}

    connection.session.show({**connection.ask(connection.signer(), work), "proven": True})


def _arguments(connection: Connection, action: "Function", pairs: tuple[str, ...]) -> dict[str, Any]:
    from p2pledger.contracts.arguments import parse_value, signature

    texts = dict(pair.split("=", 1) for pair in pairs if "=" in pair)
    if len(texts) != len(pairs) or texts.keys() != action.inputs.keys():
        raise InvalidInput(f"this action takes {signature(action)}")
    values = {}
    for name, kind in action.inputs.items():
        try:
            values[name] = parse_value(texts[name], kind, connection.organisation_id)
        except InvalidInput as error:
            raise InvalidInput(f"{name}: {error}") from error
    return values


@contract.command()
@click.argument("name")
@click.argument("table")
@click.argument("key")
@with_connection
def row(connection: Connection, name: str, table: str, key: str) -> None:
    """Show a row of a contract's table, or its absence, proven.

    Separate the parts of a compound KEY with commas. Members and their readers ('contract readers') can read every row,
    and anybody else the rows whose key begins with their own id.
    """
    from p2pledger.client.contracts import open_contract
    from p2pledger.contracts.arguments import parse_key

    async def work(ledger: "LedgerClient") -> tuple[int, Any]:
        opened = await open_contract(ledger, name)
        return await opened.row(table, parse_key(key, opened.table(table).key, connection.organisation_id))

    height, value = connection.ask(connection.signer(), work)
    shown = {"row": value}
    if isinstance(value, dict) and connection.session.form == "table":
        shown = {f"row.{field}": item for field, item in value.items()}
    connection.session.show({"exists": value is not None, **shown, "proven at": height})


@contract.command("list-rows")
@click.argument("name")
@click.argument("source", metavar="TABLE_OR_INDEX")
@click.argument("values", nargs=-1, metavar="[VALUE]...")
@click.option("--limit", type=click.IntRange(1), help="Stop after this many rows. [default: all]")
@click.option(
    "--after", type=bytes.fromhex, metavar="POSITION", help="Continue at the position that an earlier run has printed."
)
@with_connection
def list_rows(
    connection: Connection, name: str, source: str, values: tuple[str, ...], limit: int | None, after: bytes | None
) -> None:
    """List the rows of a table, by their keys or by an index, each one proven.

    The VALUEs narrow the list: they are the first parts of the table's key, or the first fields of the index. That no
    row is left out is proven only for one list of an ordered table.

    Rows are printed as they arrive, so '--output json' gives one JSON object per line, as 'jsonl' does. 'jq --slurp'
    makes one list of them.

    \b
    Example:
      p2pledger contract list-rows claims by_insurer "Mutual Health Insurance"
    """
    from p2pledger.cli.contracts.display import describe_row
    from p2pledger.client.contracts import open_contract
    from p2pledger.client.plurals import counted
    from p2pledger.contracts.arguments import parse_value
    from p2pledger.contracts.listing import filters
    from p2pledger.health.wire.contract_api import ROWS_MAX

    async def work(ledger: "LedgerClient") -> None:
        opened = await open_contract(ledger, name)
        kinds = filters(opened.program, source)
        if len(values) > len(kinds):
            raise InvalidInput(f"{source} can be narrowed only by: {', '.join(kinds)}")
        equal = [parse_value(*one, connection.organisation_id) for one in zip(values, kinds.values(), strict=False)]
        position, height, shown = after, None, 0
        while True:
            most = ROWS_MAX if limit is None else min(ROWS_MAX, limit - shown)
            page = await opened.page(source, *equal, after=position, limit=most, at_least=height)
            for key, value in page.rows:
                line = {"key": key, "row": value, "proven at": page.height}
                shown_line = describe_row(key, value) if connection.session.form == "table" else line
                connection.session.show_line(shown_line, ["key", "row"])
            position, height, shown = page.next, page.height, shown + len(page.rows)
            if position is None or shown == limit:
                break
        completeness = "none is left out" if page.is_complete else "a faulty node could leave rows out"
        say(f"{counted(shown, 'row')}, each proven; {completeness}")
        if position is not None:
            say(f"more rows follow: continue with --after {position.hex()}")

    connection.ask(connection.signer(), work)


@contract.command()
@click.argument("name")
@click.option(
    "--from",
    "start",
    type=CursorValue(),
    metavar="HEIGHT:INDEX",
    help="The position to start from: 1:0, or the first column of an earlier run. [default: now]",
)
@click.option("--count", type=click.IntRange(1), help="Stop after this many events. [default: never]")
@with_connection
def events(connection: Connection, name: str, start: "Cursor | None", count: int | None) -> None:
    """Follow a contract's events and changes, each one proven.

    Members and their readers ('contract readers') can follow events. Each line starts with a position. Pass it to
    --from to resume later, at any node. If you stopped between two events of one call, its events are repeated.
    """
    from p2pledger.cli.contracts.display import describe_event
    from p2pledger.client.contracts import follow_events, open_contract
    from p2pledger.client.feed import open_feed
    from p2pledger.health.deployed import keys
    from p2pledger.health.wire.feed_api import Cursor
    from p2pledger.primitives.ids import Height

    founding, nodes, signer = connection.founding(), connection.nodes(), connection.signer()

    async def work(ledger: "LedgerClient") -> None:
        await open_contract(ledger, name)  # A misspelt name should fail instead of waiting for ever.
        await ledger.current(keys.size(name))  # So should a key that may read other contracts, but not this one.
        begin, shown = start or Cursor(Height((await ledger.status()).height + 1), 0), 0
        async with (
            open_feed(
                founding, nodes, signer, ["contract"], begin, told=say, epochs=ledger.epochs, contract=name
            ) as notices,
            aclosing(follow_events(ledger, name, notices)) as followed,
        ):
            async for notice, event, fields in followed:
                line = {"next": str(notice.next), "transaction": notice.transaction, "event": event, "fields": fields}
                connection.session.show_line({**line, "says": describe_event(line)}, ["next", "says"])
                shown += 1
                if shown == count:
                    return

    connection.ask(signer, work)
