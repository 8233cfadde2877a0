"""`p2pledger record document`: store a file that is not a FHIR resource as a record."""

from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection, locks_of, vault_of, with_connection
from p2pledger.cli.common.output import say
from p2pledger.cli.records.ingesting import (
    ONE_TIME,
    WITHOUT_RELEASE,
    YES,
    confirm_cda_patients,
    deposit_all,
    origin_of,
    register_replica_holders,
    report_heirs,
    undeposited_versions,
)
from p2pledger.cli.records.patients import patients_given

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient, Receipt
    from p2pledger.custodian.ingest.seal import PreparedBatch


@click.command("document")
@click.argument("file", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option("--patient", required=True, metavar="PID[:BOXKEY]|CARD", help="The patient card, or the patient's id.")
@click.option("--date", required=True, help="The clinical date, such as 2022-03-05 or 2022.")
@click.option(
    "--label",
    "labels",
    multiple=True,
    required=True,
    help="N for normal, R for restricted, or an HL7 sensitivity code such as PSY or HIV. Can be repeated.",
)
@click.option(
    "--media-type",
    metavar="TYPE",
    help="The media type, such as application/pdf. [default: detected from the content and name]",
)
@click.option(
    "--author", "authors", multiple=True, metavar="TYPE/ID", help="The author, such as Practitioner/7. Can be repeated."
)
@click.option("--encounter", metavar="ID", help="The FHIR id of the encounter that the document belongs to.")
@click.option(
    "--id", "identifier", metavar="ID", help="The FHIR id of its DocumentReference, so that consents can refer to it."
)
@ONE_TIME
@WITHOUT_RELEASE
@YES
@with_connection
def document(
    connection: Connection,
    file: Path,
    patient: str,
    date: str,
    labels: tuple[str, ...],
    media_type: str | None,
    authors: tuple[str, ...],
    encounter: str | None,
    identifier: str | None,
    one_time: bool,
    without_release: bool,
    yes: bool,
) -> None:
    """Encrypt FILE and store it as a record.

    FILE can be a PDF, an image, DICOM, C-CDA, CSV or anything else up to 16 MiB. You give the date, labels, authors
    and encounter that consents depend on. A CDA document also gets the labels of its codes; 'record ingest' reads
    the other details from it too.
    """
    from p2pledger.custodian.daemon import replicas_of
    from p2pledger.custodian.ingest import documents
    from p2pledger.custodian.ingest.heirs import CHART_LOCK, HeirRelabeller
    from p2pledger.node.home.home import read_bounded
    from p2pledger.primitives import limits
    from p2pledger.records.media import media_type_of

    data = read_bounded(file, limits.FHIR_RESOURCE_BYTES_MAX)
    stated = documents.DocumentMetadata(date, [label.upper() for label in labels], authors, encounter, identifier)
    item = documents.document(data, media_type or media_type_of(data, file.name), stated)
    custodian = connection.organisation()
    vault = vault_of(connection, custodian)
    given = {"": patients_given([patient], None)[None]}
    confirm_cda_patients(vault, given[""][0], [replace(item, place=file.name)], yes)
    origin, people = origin_of(connection, vault, given, one_time, without_release)
    heirs = HeirRelabeller(vault, origin, replicas_of(connection.home(), vault))

    async def commit(ledger: "LedgerClient") -> "tuple[PreparedBatch, Receipt]":
        await register_replica_holders(connection, ledger)
        async with locks_of(connection).hold(CHART_LOCK, people[""].pid):
            return await documents.ingest_document(ledger, item, people[""], heirs)

    made, receipt = connection.ask(custodian.account, commit)
    (entry,) = made.manifest.entries
    row = {
        "record": str(made.manifest.ref(0)),
        "pid": made.operation.pid,
        "media type": entry.media_type,
        "labels": list(entry.labels),
        "height": receipt.executed.receipt.height,
    }
    connection.session.show_all([row], list(row))
    report_heirs(heirs)
    say("committed, proven")
    if one_time:
        deposit_all(
            connection, vault, [made.operation.batch_id, *undeposited_versions(connection, vault, [people[""].pid])]
        )
