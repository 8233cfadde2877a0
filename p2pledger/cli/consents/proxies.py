"""`p2pledger consent proxy` and `consent deceased`: record who acts for a patient, and that a patient has died."""

from pathlib import Path
from typing import Any

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.values import Hex, Instant
from p2pledger.client.time_display import moment
from p2pledger.primitives.errors import InvalidInput

_WITH = click.option(
    "--with",
    "others",
    multiple=True,
    metavar="NAME",
    help="An organisation that must also sign. Writes a draft. Can be repeated.",
)
_TO = click.option("--to", "target", type=FILE, help="Write the draft to this file. [default: stdout]")
_EVIDENCE = click.option("--evidence", required=True, type=Hex(32), help="A commitment to the supporting document.")


@click.group(cls=CommandGroup)
def proxy() -> None:
    """Appoint, revoke and show proxies: parents, attorneys and legal guardians."""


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
    from p2pledger.primitives.ids import Bytes16, Bytes32, Millis

    start = now_ms() - connection.founding().parameters.drift_ms  # Our clock may be ahead of the chain's.
    whose = _patient_id(connection, pid)
    named = tuple(dict.fromkeys(powers))
    operation = ProxyGrant(
        Bytes16(whose), Bytes16(did), kind, named, Millis(start), Millis(until_ms), Bytes32(evidence)
    )
    _send(connection, operation, others, target)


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

    _send(connection, ProxyRevoke(Bytes16(_patient_id(connection, pid)), Bytes16(did)), others, target)


@proxy.command("show")
@click.option("--pid", required=True, type=Hex(16), help="The patient's id.")
@click.option("--proxy", "did", required=True, type=Hex(16), help="The proxy's id.")
@with_connection
def show(connection: Connection, pid: bytes, did: bytes) -> None:
    """Show what a proxy may do for a patient, with proof.

    Only members can run this command.
    """
    from p2pledger.client.fresh import fresh_state
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.health import state_keys
    from p2pledger.health.consent.proxies import decode_proxy
    from p2pledger.primitives.ids import Height

    async def work(ledger: LedgerClient) -> tuple[Height, bytes | None]:
        return await fresh_state(ledger, state_keys.proxy(pid, did))

    height, data = connection.ask(connection.signer(), work)
    if data is None:
        raise InvalidInput(f"{did.hex()} was not a proxy of {pid.hex()} at height {height}, as the checkpoint proves")
    found = decode_proxy(data)
    connection.session.show(
        {
            "kind": found.terms.kind,
            "powers": list(found.terms.powers),
            "from": moment(found.terms.valid_from_ms),
            "until": moment(found.terms.valid_to_ms),
            "entered by": "the patient" if found.is_by_patient else "two organisations",
            "ended": "no" if found.ended is None else f"at height {found.ended}",
            "checkpoint": height,
            "proven": True,
        }
    )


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

    _send(connection, DeceasedMark(Bytes16(pid), not mistake, Bytes32(evidence)), others, target)


def _patient_id(connection: Connection, pid: bytes | None) -> bytes:
    if pid is not None:
        return pid
    if connection.wallet_file is None:
        raise InvalidInput("specify the patient with --pid HEX")
    return connection.persona().did


def _send(connection: Connection, operation: Any, others: tuple[str, ...], target: Path | None) -> None:
    """Write a draft if there are cosigners; otherwise submit the operation."""
    from p2pledger.cli.governance.tx import make_draft, show_receipt
    from p2pledger.client.ledger import LedgerClient, Receipt

    if others:
        cosigners = [connection.member(name) for name in others]
        make_draft(connection, connection.signer(), operation, cosigners, target)
        return

    async def work(ledger: LedgerClient) -> Receipt:
        return await ledger.submit(operation)

    show_receipt(connection, connection.ask(connection.signer(), work).executed)
