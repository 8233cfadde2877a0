"""`p2pledger audit`: verify, show and export a patient's access log, and audit the validators."""

from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup, LazyCommands
from p2pledger.cli.common.languages import language_option
from p2pledger.cli.common.log_gaps import LOST, gap_time_ms, require_whole
from p2pledger.cli.common.options import vault_option
from p2pledger.cli.common.output import INDEXING, progress_lines, say
from p2pledger.cli.common.values import Hex, Instant
from p2pledger.client.plurals import counted
from p2pledger.client.time_display import moment
from p2pledger.health.i18n import ENGLISH, Language
from p2pledger.home.paths import is_dir
from p2pledger.primitives.errors import InvalidInput, ProofError

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.client.log_gaps import PartialLog
    from p2pledger.client.patients import PatientHistory
    from p2pledger.client.threshold_keys import AuditedRelease
    from p2pledger.execution.evidence import RecordedEvidence
    from p2pledger.health.access.log import LogLine
    from p2pledger.health.records.integrity import Alert

FORMATS = ("json", "csv", "fhir", "html", "pdf")
_VERDICT = ["organisation", "proven up to", "caught", "kind", "epoch", "view", "height", "recorded at"]
_COLUMNS = ["line", "when", "organisation", "person", "purpose", "decision", "basis", "records", "released", "proven"]
_SUBCOMMANDS = {
    "exposures": "access_log.exposures:exposures",
    "details": "access_log.gateway_details:details",
    "watch": "access_log.watch:watch",
}


@click.group(cls=CommandGroup, commands=LazyCommands(_SUBCOMMANDS))
def audit() -> None:
    """Show, watch and export who accessed what, when and why."""


@audit.command("log")
@click.option("--pid", type=Hex(16), help="The patient's id; required for organisations. [default: the wallet's owner]")
@with_connection
def log(connection: Connection, pid: bytes | None) -> None:
    """Show a patient's access log, with proof that nothing is missing.

    The proof covers the log up to the last checkpoint; newer lines are marked as not proven. The column 'released'
    shows whether the validators report that they gave the reader the keys, and is covered by the same proof.
    It says 'not needed' if a gateway handed out the records; 'audit details' then shows which. A gateway's
    lease covers several reads, and a second line, CLOSED, counts their records.

    If lines are lost at every node, a row marks each gap as LOST, and the exit status is 75.

    The logs of merged records are included, and the paper forms, claim codes and merges are listed after the table.

    Integrity alerts about the records follow, without proof. To get them with proof, run 'audit watch --kinds
    integrity'.

    'wallet log' shows patients their logs at all custodians at once.

    \b
    Examples:
      p2pledger audit log --wallet alice.wallet --at "City Hospital"
      p2pledger audit log --pid $PID
    """
    from p2pledger.client.partial_log import available_log
    from p2pledger.records.audit import words
    from p2pledger.records.integrity import alerts_about

    asking, patient = connection.about(pid)

    async def work(ledger: "LedgerClient") -> "tuple[PartialLog, list[Alert]]":
        return await available_log(ledger, patient), await alerts_about(ledger, patient)

    found, alerts = connection.ask(asking, work)
    rows = _rows(connection, found)
    histories, merged = connection.ask(asking, lambda ledger: _enrolment(ledger, patient))
    if merged:
        rows = _with_merged(connection, [{"record": patient, **row} for row in rows], merged)
    connection.session.show_all(rows, ["record", *_COLUMNS] if merged else _COLUMNS)
    _say_enrolment(histories, merged)
    whole = "this is the only decision" if len(found.lines) == 1 else f"these are all {len(found.lines)} decisions"
    if found.is_whole:
        say(f"verified: {whole} up to height {found.height}, proven by a block of {moment(found.proven_ms)}")
    for recovery, release in found.recoveries():
        say(f"keys of the patient's old wallet, for recovery {recovery.hex()}: released {release.text}")
    if found.newer:
        say(f"{counted(len(found.newer), 'newer line is', 'newer lines are')} not proven until the next checkpoint")
    for alert in alerts:
        say(words.alert(alert, connection.members()))
    require_whole([found, *merged.values()])


def _rows(connection: Connection, found: "PartialLog") -> list[dict[str, Any]]:
    """Return a row for each line and for each gap, in the order of the log."""
    from p2pledger.client.releases import NOT_YET

    rows = [_row(connection, line, found.released.told(line), proven=found.is_proven(line)) for line in found.lines]
    rows += [_row(connection, line, NOT_YET, proven=False) for line in found.newer]
    for gap in found.gaps:
        known = {
            "line": gap.first,
            "when": moment(gap_time_ms(gap)),
            "decision": LOST,
            "basis": str(gap),
            "proven": False,
        }
        rows.append({**dict.fromkeys(_COLUMNS), **known, "lost": gap.count})
    return sorted(rows, key=lambda row: row["line"])


async def _enrolment(ledger: "LedgerClient", pid: bytes) -> "tuple[list[PatientHistory], dict[bytes, PartialLog]]":
    """Fetch the proven histories of a patient and of the merged identities, and the logs of the latter."""
    from p2pledger.client.partial_log import available_log
    from p2pledger.client.patients import merged_statuses, patient_history

    others = [other for other, _ in await merged_statuses(ledger, pid)]
    histories = [await patient_history(ledger, one) for one in (pid, *others)]
    return histories, {other: await available_log(ledger, other) for other in others}


def _with_merged(
    connection: Connection, own: list[dict[str, Any]], merged: "dict[bytes, PartialLog]"
) -> list[dict[str, Any]]:
    """Return the patient's rows together with those of the merged identities, in order of time."""
    rows = list(own)
    for pid, found in merged.items():
        rows += [{"record": pid, **row} for row in _rows(connection, found)]
    return sorted(rows, key=lambda row: row["when"])


def _say_enrolment(histories: "list[PatientHistory]", merged: "dict[bytes, PartialLog]") -> None:
    from p2pledger.records.audit.enrolment_history import describe_history

    for history in histories:
        for entry in describe_history(history, "The custodian", ENGLISH):
            say(f"{moment(entry.time_ms)}, record {history.pid.hex()}: {entry.who}: {entry.what}")
    for pid, found in merged.items():
        if found.is_whole:
            say(f"verified: merged record {pid.hex()} has {counted(len(found.lines), 'decision')} up to {found.height}")


@audit.command("export")
@click.argument("file", type=FILE)
@click.option(
    "--format", "kind", type=click.Choice(FORMATS), default="json", show_default=True, help="The file format."
)
@click.option("--pid", type=Hex(16), help="The patient's id; required for organisations. [default: the wallet's owner]")
@click.option(
    "--card",
    "cards",
    type=FILE,
    multiple=True,
    help="A consent card, used to show what the consent covers by name. Can be repeated.",
)
@click.option(
    "--slip",
    "slips",
    type=FILE,
    multiple=True,
    help="A reader's access statement, which adds the record list and the reason. Can be repeated.",
)
@click.option(
    "--since",
    "since_ms",
    type=Instant(),
    help="For html, pdf and --vitals: the start of the period. [default for html and pdf: six years ago]",
)
@click.option(
    "--addresses", type=FILE, help="For html and pdf: a JSON file that maps each recipient's name to an address."
)
@click.option(
    "--suspension",
    "suspensions",
    type=FILE,
    multiple=True,
    help="For html and pdf: an agency's statement that suspends the accounting. Can be repeated.",
)
@click.option(
    "--separator",
    type=click.Choice((",", ";")),
    default=",",
    show_default=True,
    help="For csv: the separator. Excel expects a semicolon in most of Europe.",
)
@vault_option
@click.option("--font", type=FILE, help="For pdf: a TrueType font, needed for names in non-Latin scripts.")
@language_option("For html and pdf: the document's language. The default is English.")
@click.option(
    "--study", type=Hex(16), help="Export every design, data cut and analysis of this study instead of a log."
)
@click.option(
    "--package", metavar="CODE", help="Export the state, lot and holder of this medicine package instead of a log."
)
@click.option(
    "--vitals",
    is_flag=True,
    help="Export this home's vital-sign anchors (all, or those after --since) instead of a log.",
)
@with_connection
def export(
    connection: Connection,
    file: Path,
    kind: str,
    pid: bytes | None,
    cards: tuple[Path, ...],
    slips: tuple[Path, ...],
    since_ms: int | None,
    addresses: Path | None,
    suspensions: tuple[Path, ...],
    separator: str,
    vault: str | None,
    font: Path | None,
    language: str | None,
    study: bytes | None,
    package: str | None,
    vitals: bool,
) -> None:
    """Verify a patient's access log and write it to FILE.

    The formats are:

    \b
      json       the log with its proofs, for 'p2pledger verify'
      csv        a table for spreadsheets
      fhir       a Bundle of AuditEvents (IHE BALP)
      html, pdf  the HIPAA accounting of disclosures (45 CFR 164.528)

    \b
    Example:
      p2pledger audit export log.json --pid $PID
    """
    from p2pledger.home.files import write_new
    from p2pledger.hospital.access_details import fetch_details, fetch_gaps
    from p2pledger.hospital.log_export import PatientLogExport

    if subjects := (study is not None) + (package is not None) + vitals:
        from p2pledger.cli.access_log.audit_extracts import proofs_of, write_extract

        is_of_patient = any((pid, cards, slips, addresses, suspensions, font, since_ms and not vitals))
        if subjects > 1 or is_of_patient or kind not in ("json", "csv"):
            raise InvalidInput(
                "use only one of --study, --package and --vitals, with --format json or csv, and without the options "
                "for a patient's log"
            )
        write_extract(connection, file, kind, proofs_of(connection, study, package, since_ms), separator)
        return
    asking, patient = connection.about(pid)
    shown = () if kind == "json" else tuple(fetch_details(connection, patient, vault))
    gaps = () if kind == "json" else fetch_gaps(connection, patient, vault)
    papers = PatientLogExport(
        connection, patient, cards, slips, Language(language or "en"), shown, separator, gaps, progress_lines(INDEXING)
    )
    chain = connection.founding().chain
    if kind == "json":
        data, found = connection.ask(asking, papers.proofs)
    else:
        found, rows = connection.ask(asking, papers.rows)
        data = papers.written(kind, found, rows, since_ms, addresses, suspensions, font)
    write_new(file, data, 0o600)
    connection.session.show({"file": file, "lines": len(found.lines), "height": found.height, "bytes": len(data)})
    if kind == "json":
        say(f"anyone can verify it with: p2pledger verify {file} --genesis {chain.hex()}")
    require_whole([found])


@audit.command("prove")
@click.argument("line", type=click.IntRange(1))
@click.argument("file", type=FILE)
@click.option("--pid", type=Hex(16), help="The patient's id; required for organisations. [default: the wallet's owner]")
@with_connection
def prove(connection: Connection, line: int, file: Path, pid: bytes | None) -> None:
    """Write entry number LINE of the access log to FILE, with a proof that does not reveal the other entries."""
    from p2pledger.client.export import write_line
    from p2pledger.home.files import write_new

    asking, patient = connection.about(pid)
    founding = connection.founding()

    async def work(ledger: "LedgerClient") -> bytes:
        reply = await ledger.line(patient, line)
        passages = ledger.epochs.passages_to(reply.evidence.anchor)
        return write_line(founding, patient, line, reply.line, reply.evidence, passages)

    data = connection.ask(asking, work)
    write_new(file, data, 0o600)
    connection.session.show({"file": file, "line": line, "bytes": len(data)})
    say(f"anyone can verify it with: p2pledger verify {file} --genesis {founding.chain.hex()}")


@audit.command("validators")
@with_connection
def validators(connection: Connection) -> None:
    """Show which validators were caught signing conflicting messages, with proof.

    Only organisations can run this command.
    """

    async def work(ledger: "LedgerClient") -> list[dict[str, Any]]:
        cards = ledger.founding.genesis.cards
        rows = [_verdict(card.name, *await ledger.evidence(card.validator)) for card in cards]
        later = [seat for seat in ledger.epochs.charters.seats if seat.id not in ledger.founding.validators]
        names = await ledger.organisations() if later else {}
        for seat in later:
            name, _ = names.get(seat.organisation, (seat.organisation.hex(), ""))
            rows.append(_verdict(name, *await ledger.evidence(seat.id)))
        return rows

    connection.session.show_all(connection.ask(connection.organisation().account, work), _VERDICT)


def _verdict(organisation: str, height: int, held: "RecordedEvidence | None") -> dict[str, Any]:
    """Return a validator's row. The columns that describe the evidence are empty if it was never caught."""
    from p2pledger.chain.statement import place_of

    place = (None,) * 4 if held is None else place_of(held.evidence.first)
    recorded = None if held is None else held.height
    return dict(zip(_VERDICT, (organisation, height, held is not None, *place, recorded), strict=True))


def _row(connection: Connection, line: "LogLine", released: str, *, proven: bool) -> dict[str, Any]:
    from p2pledger.records.audit import words

    cards, basis = connection.members(), (line.basis, line.consent_id)
    return {
        "line": line.sequence,
        "when": moment(line.time_ms),
        "organisation": words.organisation(line.organisation, cards),
        "person": line.actor,
        "purpose": words.purpose(line.purpose),
        "decision": words.answer(line),
        "basis": words.cause(line.decision, *basis) if connection.session.form == "table" else words.basis(*basis),
        "records": line.n_records,
        "released": released,
        "proven": proven,
    }


@audit.command("releases")
@with_connection
def releases(connection: Connection) -> None:
    """Check that the chain allowed every key share that this home's validator has released.

    Exits with status 5 if a share was released for an access that the chain does not know or did not allow.
    """
    from p2pledger.client.threshold_keys import audit_releases
    from p2pledger.node.storage.release_entries import ReleaseLog

    home = connection.home()
    counts: Counter[bytes] = Counter()
    patients: dict[bytes, bytes] = {}
    if is_dir(home.releases):
        entries = ReleaseLog(home.releases, home.founding.chain, home.node)
        try:
            # Reading every entry also detects a damaged one.
            for entry in entries:
                counts[entry.access.access_id] += 1
                patients[entry.access.access_id] = entry.label.pid
        finally:
            entries.close()

    async def work(ledger: "LedgerClient") -> "list[AuditedRelease]":
        return await audit_releases(ledger, counts, home.validator, patients)

    audited = connection.ask(connection.organisation().account, work)
    rows = [
        {"access": one.access_id, "entries": one.entries, "reported": one.reported, "verdict": one.verdict}
        for one in audited
    ]
    connection.session.show_all(rows, ["access", "entries", "reported", "verdict"])
    bad = [one for one in audited if not one.is_allowed or one.reported < one.entries]
    if bad:
        raise ProofError(
            f"the chain does not confirm {len(bad)} of {counted(len(audited), 'access', 'accesses')}; "
            f"the first is {bad[0].access_id.hex()}: {bad[0].verdict} at the last checkpoint"
        )
    say(f"the chain confirms all releases of {counted(len(audited), 'access', 'accesses')}")
