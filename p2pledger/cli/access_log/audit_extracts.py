"""Build the files of `audit export` for a study, a medicine package or the home's vital signs."""

from pathlib import Path

from p2pledger.applications.extracts import COLUMNS, ExtractProofs, ask_extract, extract_of
from p2pledger.applications.medicines.trading import at_own_node, package_names, unit_handles
from p2pledger.applications.vitals.anchors import receipts_since
from p2pledger.cli.common.connection import Connection, vitals_of
from p2pledger.cli.common.output import say
from p2pledger.home.files import write_new
from p2pledger.home.paths import is_dir
from p2pledger.primitives.errors import InvalidInput
from p2pledger.records.audit.csv_table import table


def proofs_of(connection: Connection, study: bytes | None, package: str | None, since_ms: int | None) -> ExtractProofs:
    """Fetch the proofs for a study or a medicine package or, if neither is given, for this hospital's vital signs."""
    if study is not None:
        return connection.ask(connection.anybody(), lambda ledger: ask_extract(ledger, "study", study))
    account = connection.organisation().account
    if package is not None:
        (unit,) = unit_handles(package_names(connection), (package,))
        return at_own_node(connection).ask(account, lambda ledger: ask_extract(ledger, "package", unit))
    if not is_dir(connection.home().layout.vitals):
        raise InvalidInput("there is nothing to export: this home has never collected vital signs")
    folder = vitals_of(connection)
    receipts = receipts_since(folder, since_ms or 0)
    return connection.ask(account, lambda ledger: ask_extract(ledger, "vitals", folder.gateway, receipts))


def write_extract(connection: Connection, file: Path, form: str, proofs: ExtractProofs, separator: str = ",") -> None:
    """Verify the proofs and write the extract to a new file."""
    chain = connection.founding().chain
    found = extract_of(proofs, chain)
    data = found.file if form == "json" else table(COLUMNS, (line.values() for line in found.lines), separator)
    write_new(file, data, 0o600)
    connection.session.show(
        {"file": file, "about": found.about, "lines": len(found.lines), "height": proofs.values[0].height}
    )
    if form == "json":
        say(f"anyone can verify it with: p2pledger verify {file} --genesis {chain.hex()}")
