"""`p2pledger audit exposures`: the accesses in which an earlier release may have ignored a patient's restriction."""

from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import Connection, vault_of, with_connection
from p2pledger.cli.common.log_gaps import require_whole
from p2pledger.cli.common.output import progress_bar, say
from p2pledger.cli.common.read_trace import trace_read
from p2pledger.cli.common.values import Hex, Instant
from p2pledger.client.time_display import moment

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.client.log_gaps import PartialLog
    from p2pledger.custodian.service.database import Tables
    from p2pledger.records.audit.exposures import Exposure

_COLUMNS = ["pid", "line", "when", "organisation", "person", "purpose", "basis", "forbidden by", "access"]


@click.command("exposures")
@click.option(
    "--pid",
    "pids",
    type=Hex(16),
    multiple=True,
    help="Only this patient. Can be repeated. [default: all in this home's patient index and vault]",
)
@click.option(
    "--until", "until_ms", type=Instant(is_end=True), help="When your last gateway or vault service of 0.3.0 stopped."
)
@with_connection
def exposures(connection: Connection, pids: tuple[bytes, ...], until_ms: int | None) -> None:
    """List the accesses in which release 0.3.0 or earlier may have shown what a patient had forbidden.

    The log does not say which visits, authors or months were read, so these are accesses to review, not proven
    breaches. 'audit details' shows which records a gateway handed out. If lines of a log are lost, the exit status is
    75.

    \b
    Example:
      p2pledger audit exposures --until 2027-01-31
    """
    from p2pledger.custodian.access_log.exposure_search import search_exposures
    from p2pledger.custodian.service.database import open_tables

    own = connection.organisation()
    tables = open_tables(connection.home(), own.custodian)
    patients = list(dict.fromkeys(pids)) or _own_patients(connection, tables)
    trace_read(connection.home(), pids)

    async def work(ledger: "LedgerClient") -> "tuple[list[Exposure], list[PartialLog]]":
        await ledger.update_epochs()
        found, incomplete = list["Exposure"](), list["PartialLog"]()
        with progress_bar("patients") as report:
            for done, pid in enumerate(patients):
                report(done, len(patients))
                some, log = await search_exposures(ledger, tables, pid)
                found += (one for one in some if until_ms is None or one.line.time_ms < until_ms)
                incomplete += [log] if log is not None and not log.is_whole else []
        return found, incomplete

    found, incomplete = connection.ask(own.account, work)
    connection.session.show_all([_row(connection, one) for one in found], _COLUMNS)
    say(f"patients searched: {len(patients)}; affected: {len({one.line.pid for one in found})}; accesses: {len(found)}")
    for log in incomplete:
        say(f"the log of patient {log.pid.hex()} could not be searched in full")
    require_whole(incomplete)


def _own_patients(connection: Connection, tables: "Tables") -> list[bytes]:
    """Return the patients whose records this organisation's gateways or vault can hand out."""
    from p2pledger.custodian.patients.index import TABLE, Person
    from p2pledger.primitives.codec import decode

    own = connection.organisation()
    indexed = (decode(Person, row, 64) for _, row in tables.all(TABLE))
    pids: set[bytes] = {one.pid for one in indexed if one.custodian == own.organisation}
    vault = vault_of(connection, own)
    batches = list(vault.batches())
    with progress_bar("batches") as report:
        for done, batch in enumerate(batches):
            report(done, len(batches))
            pids.add(vault.manifest(batch).pid)
    return sorted(pids)


def _row(connection: Connection, found: "Exposure") -> dict[str, Any]:
    from p2pledger.records.audit import words

    line = found.line
    return {
        "pid": line.pid,
        "line": line.sequence,
        "when": moment(line.time_ms),
        "organisation": words.organisation(line.organisation, connection.members()),
        "person": line.actor,
        "purpose": words.purpose(line.purpose),
        "basis": words.basis(line.basis, line.consent_id),
        "forbidden by": found.consents,
        "access": line.access_id,
    }
