"""`p2pledger record ingest` and `record deposit`: turn FHIR files into encrypted records, committed on the chain."""

from pathlib import Path

import click

from p2pledger.cli.common.connection import FILE, Connection, vault_of, with_connection
from p2pledger.cli.common.values import Hex
from p2pledger.cli.records.ingesting import ONE_TIME, WITHOUT_RELEASE, YES, IngestOptions, ingest_files
from p2pledger.moved import names_of
from p2pledger.primitives.errors import InvalidInput

_FILES = click.Path(path_type=Path)
# The released type name, which programs that inspect our options rely on. Folders are accepted too.
_FILES.name = "file"


@click.command("ingest")
@click.argument("files", nargs=-1, required=True, type=_FILES)
@click.option(
    "--patient",
    "patients",
    multiple=True,
    metavar="[FHIR-ID=]PID[:BOXKEY]|[FHIR-ID=]CARD",
    help="The patient card, or the patient's id. If the files cover several patients, repeat it with each FHIR id.",
)
@click.option(
    "--patients", "table", type=FILE, help="A CSV file for many patients, with the columns FHIR id and card or pid."
)
@click.option("--source", metavar="URL", help="The FHIR server that exported the files, if they do not name it.")
@click.option(
    "--left-out", "list_file", type=FILE, help="Write a CSV list of everything that was left out to this file."
)
@ONE_TIME
@WITHOUT_RELEASE
@YES
@with_connection
def ingest(
    connection: Connection,
    files: tuple[Path, ...],
    patients: tuple[str, ...],
    table: Path | None,
    source: str | None,
    list_file: Path | None,
    one_time: bool,
    without_release: bool,
    yes: bool,
) -> None:
    """Encrypt the records in FHIR or CDA FILES, store them in the vault and commit them on the chain.

    FILES are resources, Bundles, bulk exports or folders of these, of any size, optionally compressed with gzip.
    A CDA or C-CDA document of up to 16 MiB becomes one record, which is labelled by its codes.
    Nothing is stored until all files have been read. Anything that is not a record of the given patients is left out
    and listed. Records that are already in the vault are skipped, so you can run an interrupted command again.
    Earlier records that inherit a sensitive label from the new ones are relabelled first.

    Each record's key is also encrypted to the validators' threshold key, so that they can release it to permitted
    readers. This cannot be added later: if there is no threshold key, you must choose --one-time or --without-release.
    With --one-time, the key shares are deposited with the validators afterwards. Members in vault.replicas are first
    registered as holders of copies, so that erasures reach them.

    \b
    Examples:
      p2pledger record ingest bundle.json --patient alice.card
      p2pledger record ingest export/ --patients patients.csv
      p2pledger record ingest discharge-summary.xml --patient alice.card
    """
    ingest_files(connection, files, IngestOptions(patients, table, source, list_file, one_time, without_release, yes))


@click.command("deposit")
@click.argument("batch", type=Hex(16))
@with_connection
def deposit(connection: Connection, batch: bytes) -> None:
    """Resume depositing the one-time secrets of BATCH with the validators.

    Use this after an interruption, or if some validators were down. Exits with status 75 if too few of them have
    acknowledged their shares.
    """
    from p2pledger.custodian.ingest.chain_steps import deposit_batches

    custodian = connection.organisation()
    vault = vault_of(connection, custodian)
    if not vault.has_batch(batch):
        raise InvalidInput(f"the vault has no batch {batch.hex()}")
    rows = [
        {"validator": one.organisation, "acknowledged": one.acknowledged, "of": done.records, "reason": one.reason}
        for done in deposit_batches(connection, vault, [batch])
        for one in done.custody
    ]
    connection.session.show_all(rows, ["validator", "acknowledged", "of", "reason"])


__getattr__ = names_of(__name__)
