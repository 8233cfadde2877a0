"""`p2pledger consent proxy` and `deceased`: who acts for a patient, and what two organisations say about one."""

from pathlib import Path
from typing import Any

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.values import Hex, Instant
from p2pledger.client.time_display import moment
from p2pledger.primitives.errors import InvalidInput

_WITH = click.option("--with", "others", multiple=True, metavar="NAME", help="The organisation that also signs.")
_TO = click.option("--to", "target", type=FILE, help="Write the draft here. [default: stdout]")
_EVIDENCE = click.option("--evidence", required=True, type=Hex(32), help="Commitment to the document that proves it.")


@click.group(cls=CommandGroup)
def proxy() -> None:
    """Enter, end and show proxies: parents, attorneys and guardians."""


@proxy.command("grant")
@click.option("--pid", type=Hex(16), help="The patient. [default: the wallet's owner]")
@click.option("--proxy", "did", required=True, type=Hex(16), help="The proxy's registered id.")
@click.option("--kind", type=click.Choice(("parent", "attorney", "guardian")), default="attorney", show_default=True)
@click.option("--power", "powers", type=click.Choice(("consent", "read", "erase")), multiple=True, required=True)
@click.option(
    "--until",
    "until_ms",
    required=True,
    type=Instant(),
    help="The end, not included; for a parent the age of majority.",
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
    """Enter a proxy. Patients name attorneys alone; custodians make a draft that --with signs, too."""
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.health.consent.proxies import ProxyGrant
    from p2pledger.primitives.ids import Bytes16, Bytes32, Millis

    start = now_ms() - connection.founding().parameters.drift_ms  # our clock may be ahead of the chain's
    whose = _whose(connection, pid)
    named = tuple(dict.fromkeys(powers))
    operation = ProxyGrant(
        Bytes16(whose), Bytes16(did), kind, named, Millis(start), Millis(until_ms), Bytes32(evidence)
    )
    _send(connection, operation, others, target)


@proxy.command("revoke")
@click.option("--pid", type=Hex(16), help="The patient. [default: the wallet's owner]")
@click.option("--proxy", "did", required=True, type=Hex(16), help="The proxy's id.")
@_WITH
@_TO
@with_connection
def revoke(connection: Connection, pid: bytes | None, did: bytes, others: tuple[str, ...], target: Path | None) -> None:
    """End a proxy, as the one who entered it or as the proxy."""
    from p2pledger.health.consent.proxies import ProxyRevoke
    from p2pledger.primitives.ids import Bytes16

    _send(connection, ProxyRevoke(Bytes16(_whose(connection, pid)), Bytes16(did)), others, target)


@proxy.command("show")
@click.option("--pid", required=True, type=Hex(16), help="For whom.")
@click.option("--proxy", "did", required=True, type=Hex(16), help="Who acts.")
@with_connection
def show(connection: Connection, pid: bytes, did: bytes) -> None:
    """Show what a proxy may do for a patient, proven. For members."""
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.health import state_keys
    from p2pledger.health.consent.proxies import decode_proxy
    from p2pledger.primitives.ids import Height

    async def work(ledger: LedgerClient) -> tuple[Height, bytes | None]:
        return await ledger.state(state_keys.proxy(pid, did))

    height, data = connection.ask(connection.signer(), work)
    if data is None:
        raise InvalidInput(f"{did.hex()} was not a proxy of {pid.hex()} at height {height}, proven")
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
@click.option("--pid", required=True, type=Hex(16), help="The patient.")
@click.option("--mistake", is_flag=True, help="Take the mark back; it was a mistake.")
@_EVIDENCE
@_WITH
@_TO
@with_connection
def deceased(
    connection: Connection, pid: bytes, mistake: bool, evidence: bytes, others: tuple[str, ...], target: Path | None
) -> None:
    """Mark a patient as deceased, or take that back. The custodian makes a draft that --with signs, too."""
    from p2pledger.health.consent.proxies import DeceasedMark
    from p2pledger.primitives.ids import Bytes16, Bytes32

    _send(connection, DeceasedMark(Bytes16(pid), not mistake, Bytes32(evidence)), others, target)


def _whose(connection: Connection, pid: bytes | None) -> bytes:
    if pid is not None:
        return pid
    if connection.wallet_file is None:
        raise InvalidInput("name the patient: --pid HEX")
    return connection.persona().did


def _send(connection: Connection, operation: Any, others: tuple[str, ...], target: Path | None) -> None:
    """With others a draft that they cosign; alone it is submitted."""
    from p2pledger.cli.governance.tx import make_draft, show_receipt
    from p2pledger.client.ledger import LedgerClient, Receipt

    if others:
        cosigners = [connection.member(name) for name in others]
        make_draft(connection, connection.signer(), operation, cosigners, target)
        return

    async def work(ledger: LedgerClient) -> Receipt:
        return await ledger.submit(operation)

    show_receipt(connection, connection.ask(connection.signer(), work).executed)
