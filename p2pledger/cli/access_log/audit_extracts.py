"""What `audit export` writes of a study, a package, or the home's vital signs."""

from pathlib import Path

from p2pledger.audit.csv_table import table
from p2pledger.audit.extracts import COLUMNS, ExtractProofs, ask_extract, extract_of
from p2pledger.cli.applications import medicine, vitals
from p2pledger.cli.common.connection import Connection
from p2pledger.cli.common.output import say
from p2pledger.node.home.home import write_new
from p2pledger.primitives.errors import InvalidInput
from p2pledger.vitals.anchors import receipts_since


def proofs_of(connection: Connection, study: bytes | None, package: str | None, since_ms: int | None) -> ExtractProofs:
    """Of the one that is named, or else of the home's gateway."""
    if study is not None:
        return connection.ask(connection.anybody(), lambda ledger: ask_extract(ledger, "study", study))
    house = connection.organisation().account
    if package is not None:
        (unit,) = medicine._units(medicine._names(connection), (package,))
        return medicine._own_node(connection).ask(house, lambda ledger: ask_extract(ledger, "package", unit))
    if not connection.home().layout.vitals.is_dir():
        raise InvalidInput("this home has never taken in vital signs")
    folder = vitals._folder(connection)
    receipts = receipts_since(folder, since_ms or 0)
    return connection.ask(house, lambda ledger: ask_extract(ledger, "vitals", folder.gateway, receipts))


def write_extract(connection: Connection, file: Path, form: str, proofs: ExtractProofs) -> None:
    """Verified first."""
    chain = connection.founding().chain
    found = extract_of(proofs, chain)
    data = found.file if form == "json" else table(COLUMNS, (line.values() for line in found.lines))
    write_new(file, data, 0o600)
    connection.session.show(
        {"file": file, "about": found.about, "lines": len(found.lines), "height": proofs.values[0].height}
    )
    if form == "json":
        say(f"check it anywhere: p2pledger verify {file} --genesis {chain.hex()}")
