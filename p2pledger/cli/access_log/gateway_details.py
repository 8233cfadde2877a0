"""`p2pledger audit details`: which records a custodian's gateways have shown or written."""

from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import Connection, tables_of, with_connection
from p2pledger.cli.common.options import vault_option
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import Hex, Instant
from p2pledger.client.plurals import counted
from p2pledger.client.time_display import moment
from p2pledger.moved import names_of
from p2pledger.primitives.errors import InvalidInput, ProofError, Unavailable

if TYPE_CHECKING:
    from p2pledger.health.access.log import LogLine
    from p2pledger.primitives.crypto import SigningKey
    from p2pledger.records.audit.leases import CheckedLease
    from p2pledger.records.wire.details_wire import AccessDetail

_COLUMNS = ["when", "organisation", "person", "application", "what", "request", "records", "proven"]
_LEASE_MS_MAX = 320_000
"""The longest lease that any chain allows, and the time that its last request may take."""
_WHAT = {"search-type": "search", "history-instance": "history", "vread": "read"}


@click.command("details")
@click.option("--pid", type=Hex(16), help="The patient's id; required for organisations. [default: the wallet's owner]")
@vault_option
@click.option("--since", "since_ms", type=Instant(), help="Leave out earlier requests.")
@with_connection
def details(connection: Connection, pid: bytes | None, vault: str | None, since_ms: int | None) -> None:
    """Show which records the custodian's gateways have shown or written, to whom, and for which request.

    The list comes from the custodian. The times and records of the reads under a closed lease are checked against the
    proven access log, and the command fails if any is missing or changed. Everything else is the custodian's
    statement. The custodian runs this command in its own home directory.

    \b
    Examples:
      p2pledger audit details --wallet alice.wallet --at "City Hospital" --vault "city.example:7423=City Hospital"
      p2pledger audit details --pid $PID
    """
    from p2pledger.hospital.access_details import stored_details
    from p2pledger.records.audit.access_details import latest
    from p2pledger.records.audit.leases import check_leases

    if connection.wallet_file is not None and vault is None:
        raise InvalidInput("specify the custodian's vault service, which has the details: --vault HOST:PORT=NAME")
    asking, patient = connection.about(pid)
    lines = _proven_lines(connection, asking, patient)  # It comes first, so that the details cover all of its closes.
    found = stored_details(connection, patient, vault)
    leases = check_leases(lines, found)
    proven = {one for lease in leases if lease.proof == "proven" for one in lease.answers}
    # A later detail replaces an earlier one with its id, which must not make a proven one disappear.
    listed = sorted(dict.fromkeys([*latest(found), *proven]), key=lambda one: one.time_ms)
    rows = [_row(connection, one) | {"proven": one in proven} for one in listed if one.time_ms >= (since_ms or 0)]
    connection.session.show_all(rows, _COLUMNS)
    if vault is None:
        _warn_of_restores(connection, since_ms or 0)
    else:
        _warn_of_gaps(connection, patient, vault, since_ms or 0)
    _report(leases)


def _warn_of_restores(connection: Connection, since_ms: int) -> None:
    from p2pledger.custodian.backup.restore_comparison import is_uncompared, restores_of
    from p2pledger.custodian.backup.restore_losses import period_of
    from p2pledger.custodian.service.database import office_location

    if office_location(connection.home()).exists():
        tables = tables_of(connection)
        if is_uncompared(tables):
            say("warning: this home was restored from a backup, and the details of later requests are lost")
        for one in restores_of(tables):
            if one.until_ms >= since_ms:
                say(f"warning: a restore has lost the details of the requests {period_of([one])}")


def _warn_of_gaps(connection: Connection, pid: bytes, vault: str, since_ms: int) -> None:
    from p2pledger.hospital.access_details import fetch_gaps

    for one in (one for one in fetch_gaps(connection, pid, vault) if one.until_ms >= since_ms):
        say(f"warning: the custodian may have lost the details of requests {_period(one.since_ms, one.until_ms)}")


def _period(since_ms: int, until_ms: int) -> str:
    return f"between {moment(since_ms)} and {moment(until_ms)}" if since_ms else f"before {moment(until_ms)}"


def _proven_lines(connection: Connection, asking: "SigningKey", patient: bytes) -> "tuple[LogLine, ...]":
    try:
        return tuple(connection.ask(asking, lambda ledger: ledger.log(patient)).lines)
    except Unavailable as error:
        say(f"nothing can be proven, because the access log is not available: {error}")
        return ()


def _report(leases: "list[CheckedLease]") -> None:
    """Say what is proven. Raise ProofError if the custodian's list contradicts a close."""
    for one in (one for one in leases if one.proof != "proven"):
        until_ms = one.opening.time_ms + _LEASE_MS_MAX if one.close is None else one.close.time_ms
        say(f"not proven complete: reads under line {one.opening.sequence}, {_period(one.opening.time_ms, until_ms)}")
    if wrong := [str(one.opening.sequence) for one in leases if one.proof == "mismatch"]:
        raise ProofError(
            f"the custodian's list is not the one that it fixed on the chain for line {', '.join(wrong)} of the access "
            "log. Try again in a few minutes; if it still differs, tell the custodian's privacy officer"
        )
    if closed := sum(one.close is not None for one in leases):
        say(f"verified: no read is missing or changed under {counted(closed, 'closed lease')}")
    if len(leases) > closed:
        say(f"{counted(len(leases) - closed, 'lease is', 'leases are')} not closed; more may have been shown")
    say("rows that are not proven are the custodian's statement; 'p2pledger audit log' shows the proven decisions")


def _row(connection: Connection, detail: "AccessDetail") -> dict[str, Any]:
    from p2pledger.records.audit import words
    from p2pledger.records.audit.access_details import action_of

    who, what = detail.requestor, _WHAT.get(detail.action, action_of(detail))
    notes = {"done": "", "refused": " (refused)", "unknown": " (result unknown)"}
    return {
        "when": moment(detail.time_ms),
        "organisation": words.organisation(who.organisation, connection.members()),
        "person": "the patient" if who.did is None else who.subject or who.did.hex(),
        "application": who.application,
        "what": what + notes[detail.result] + (" (during an outage)" if detail.is_journalled else ""),
        "purpose": detail.purpose,
        "request": " ".join(detail.request.split()),
        "records": list(detail.records),
        "accesses": [one.hex() for one in detail.access_ids],
    }


__getattr__ = names_of(__name__)
