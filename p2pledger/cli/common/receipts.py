"""Print receipts and their events."""

from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import Connection
from p2pledger.cli.common.exit_statuses import REFUSED
from p2pledger.cli.common.output import say
from p2pledger.client.time_display import moment
from p2pledger.primitives.errors import Code, refusal_of

if TYPE_CHECKING:
    from p2pledger.chain.receipt import Executed


def show_receipt(connection: Connection, executed: "Executed") -> None:
    """Show a proven receipt. Then fail the command if the transaction was refused or an access was denied."""
    receipt = executed.receipt
    row = receipt_row(executed, connection.session.form)
    connection.session.show({**row, "proven": True})
    if receipt.code != Code.OK:
        raise refusal_of(receipt.code)
    _exit_if_access_denied(executed)


def _exit_if_access_denied(executed: "Executed") -> None:
    """Exit with status 4 if an access was denied. The transaction itself succeeds, because the denial is logged."""
    from p2pledger.health.access.contracts import AccessDecided
    from p2pledger.records.audit import words
    from p2pledger.wallet.consents import events_of

    for event in events_of(executed) if executed.events is not None else ():
        if isinstance(event, AccessDecided) and event.decision != Code.OK:
            say(words.decision(event.decision))
            raise click.exceptions.Exit(REFUSED)


def receipt_row(executed: "Executed", form: str) -> dict[str, Any]:
    """Return a receipt as a row with decoded events. For a table, each event is formatted as text."""
    from p2pledger.client.export import code_name

    receipt = executed.receipt
    events = [{"event": "pruned"}] if executed.events is None else [_event(data) for data in executed.events]
    return {
        "code": code_name(receipt.code),
        "height": receipt.height,
        "index": receipt.index,
        "transaction": receipt.transaction,
        "events": [_describe_event(event) for event in events] if form == "table" else events,
    }


def patients_in(executed: "Executed") -> list[bytes]:
    """Return the patients whom a receipt's events name."""
    return [pid for data in executed.events or () if isinstance(pid := _event(data).get("pid"), bytes)]


def _event(data: bytes) -> dict[str, Any]:
    from msgspec.structs import asdict

    from p2pledger.health.registry import decode_event

    event = decode_event(data)
    return {"event": type(event).__name__, **asdict(event)}


def _describe_event(event: dict[str, Any]) -> str:
    """Format an event for people: spell out its codes, purposes and times, and omit empty fields."""
    fields = [_field(name, value) for name, value in event.items() if name != "event" and value is not None]
    return f"{event['event']}({', '.join(fields)})"


def _field(name: str, value: Any) -> str:
    from p2pledger.records.audit import words

    if name == "decision":
        value = words.decision(value)
    elif name == "purpose":
        value = words.purpose(value)
    elif name.endswith("_ms"):
        name, value = name.removesuffix("_ms"), moment(value)
    return f"{name}={value.hex() if isinstance(value, bytes) else value}"
