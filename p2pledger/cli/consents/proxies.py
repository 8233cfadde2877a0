"""`p2pledger consent proxy` and `consent deceased`: record who acts for a patient, and that a patient has died."""

from pathlib import Path
from typing import Any

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.drafts import make_draft
from p2pledger.cli.common.groups import CommandGroup, LazyCommands
from p2pledger.cli.common.receipts import show_receipt
from p2pledger.cli.common.values import Hex, Instant
from p2pledger.cli.consents.proxy_version import require_version_four
from p2pledger.client.time_display import moment
from p2pledger.primitives.errors import InvalidInput

_SENSITIVE = click.Choice(("withheld", "included", "default"))
_WITH = click.option(
    "--with",
    "others",
    multiple=True,
    metavar="NAME",
    help="An organisation that must also sign. Writes a draft. Can be repeated.",
)
_TO = click.option("--to", "target", type=FILE, help="Write the draft to this file. [default: stdout]")
_EVIDENCE = click.option("--evidence", required=True, type=Hex(32), help="A commitment to the supporting document.")


@click.group(cls=CommandGroup, commands=LazyCommands({"rules": "consents.proxy_rules:rules"}))
def proxy() -> None:
    """Appoint, limit, revoke and show proxies: parents, attorneys and legal guardians."""


@proxy.command("grant")
@click.option("--pid", type=Hex(16), help="The patient's id. [default: the wallet's owner]")
@click.option("--proxy", "did", required=True, type=Hex(16), help="The proxy's registered id.")
@click.option(
    "--kind",
    type=click.Choice(("parent", "attorney", "guardian")),
    default="attorney",
    show_default=True,
    help="The proxy's relationship to the patient.",
)
@click.option(
    "--power",
    "powers",
    type=click.Choice(("consent", "read", "erase")),
    multiple=True,
    required=True,
    help="What the proxy may do for the patient. Can be repeated.",
)
@click.option(
    "--until",
    "until_ms",
    required=True,
    type=Instant(),
    help="When the proxy expires (exclusive). For a parent, the day the child comes of age.",
)
@click.option(
    "--sensitive",
    type=_SENSITIVE,
    default="default",
    show_default=True,
    help="Whether the powers cover sensitive records, as in 'consent proxy limit'.",
)
@_EVIDENCE
@_WITH
@_TO
@with_connection
def grant(
    connection: Connection,
    pid: bytes | None,
    did: bytes,
    kind: Any,
    powers: tuple[Any, ...],
    until_ms: int,
    sensitive: Any,
    evidence: bytes,
    others: tuple[str, ...],
    target: Path | None,
) -> None:
    """Appoint a proxy for a patient.

    A patient can appoint an attorney alone. A custodian writes a draft, which the organisation in --with must also
    sign.
    """
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.health.consent.proxies import ProxyGrant
    from p2pledger.health.consent.proxy_limits import ProxyLimit
    from p2pledger.primitives.ids import Bytes16, Bytes32, Millis

    start = now_ms() - connection.founding().parameters.drift_ms  # Our clock may be ahead of the chain's.
    whose = _patient_id(connection, pid)
    named = tuple(dict.fromkeys(powers))
    operation = ProxyGrant(
        Bytes16(whose), Bytes16(did), kind, named, Millis(start), Millis(until_ms), Bytes32(evidence)
    )
    if sensitive == "default":
        _send(connection, [operation], others, target)
        return
    connection.ask(connection.signer(), require_version_four)
    _send(connection, [operation, ProxyLimit(operation.pid, operation.proxy, sensitive)], others, target)


@proxy.command("limit")
@click.option("--pid", type=Hex(16), help="The patient's id. [default: the wallet's owner]")
@click.option("--proxy", "did", required=True, type=Hex(16), help="The proxy's id.")
@click.option("--sensitive", required=True, type=_SENSITIVE, help="Whether the powers cover sensitive records.")
@_WITH
@_TO
@with_connection
def limit(
    connection: Connection, pid: bytes | None, did: bytes, sensitive: Any, others: tuple[str, ...], target: Path | None
) -> None:
    """Withhold sensitive records from a proxy, or include them, as whoever made the appointment.

    By default they are included, except for a parent whose child has reached the consortium's age of confidential care.
    Needs protocol version 4.

    \b
    Example:
      p2pledger consent proxy limit --wallet alice.wallet --proxy $SON --sensitive withheld
    """
    from p2pledger.health.consent.proxy_limits import ProxyLimit
    from p2pledger.primitives.ids import Bytes16

    connection.ask(connection.signer(), require_version_four)
    _send(connection, [ProxyLimit(Bytes16(_patient_id(connection, pid)), Bytes16(did), sensitive)], others, target)


@proxy.command("revoke")
@click.option("--pid", type=Hex(16), help="The patient's id. [default: the wallet's owner]")
@click.option("--proxy", "did", required=True, type=Hex(16), help="The proxy's id.")
@_WITH
@_TO
@with_connection
def revoke(connection: Connection, pid: bytes | None, did: bytes, others: tuple[str, ...], target: Path | None) -> None:
    """Revoke a proxy's appointment, either as whoever made the appointment or as the proxy."""
    from p2pledger.health.consent.proxies import ProxyRevoke
    from p2pledger.primitives.ids import Bytes16

    _send(connection, [ProxyRevoke(Bytes16(_patient_id(connection, pid)), Bytes16(did))], others, target)


@proxy.command("show")
@click.option("--pid", required=True, type=Hex(16), help="The patient's id.")
@click.option("--proxy", "did", required=True, type=Hex(16), help="The proxy's id.")
@with_connection
def show(connection: Connection, pid: bytes, did: bytes) -> None:
    """Show what a proxy may do for a patient, with proof.

    Only members can run this command.
    """
    from p2pledger.client.proxies import proven_proxy

    proven = connection.ask(connection.signer(), lambda ledger: proven_proxy(ledger, pid, did))
    connection.trace_shown([pid])
    found = proven.proxy
    connection.session.show(
        {
            "kind": found.terms.kind,
            "powers": list(found.terms.powers),
            "sensitive records": _sensitive_records(proven.limited_from_ms, found.terms.valid_from_ms),
            "from": moment(found.terms.valid_from_ms),
            "until": moment(found.terms.valid_to_ms),
            "entered by": "the patient" if found.is_by_patient else "two organisations",
            "ended": "no" if found.ended is None else f"at height {found.ended}",
            "checkpoint": proven.checkpoint,
            "proven": True,
        }
    )


def _sensitive_records(limited_from_ms: int | None, valid_from_ms: int) -> str:
    if limited_from_ms is None:
        return "included"
    return "withheld" if limited_from_ms <= valid_from_ms else f"withheld from {moment(limited_from_ms)}"


@click.command("deceased")
@click.option("--pid", required=True, type=Hex(16), help="The patient's id.")
@click.option("--mistake", is_flag=True, help="Remove a mark that was set by mistake.")
@_EVIDENCE
@_WITH
@_TO
@with_connection
def deceased(
    connection: Connection, pid: bytes, mistake: bool, evidence: bytes, others: tuple[str, ...], target: Path | None
) -> None:
    """Mark a patient as deceased, or remove that mark.

    The custodian writes a draft, which the organisation in --with must also sign.
    """
    from p2pledger.health.consent.proxies import DeceasedMark
    from p2pledger.primitives.ids import Bytes16, Bytes32

    _send(connection, [DeceasedMark(Bytes16(pid), not mistake, Bytes32(evidence))], others, target)


def _patient_id(connection: Connection, pid: bytes | None) -> bytes:
    if pid is not None:
        return pid
    if connection.wallet_file is None:
        raise InvalidInput("specify the patient with --pid HEX")
    return connection.persona().did


def _send(connection: Connection, operations: list[Any], others: tuple[str, ...], target: Path | None) -> None:
    """Write a draft if there are cosigners; otherwise submit the operations."""
    from p2pledger.client.ledger import LedgerClient, Receipt

    if others:
        cosigners = [connection.member(name) for name in others]
        make_draft(connection, connection.signer(), operations, cosigners, target)
        return

    async def work(ledger: LedgerClient) -> Receipt:
        return await ledger.submit(*operations)

    show_receipt(connection, connection.ask(connection.signer(), work).executed)
