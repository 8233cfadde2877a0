"""`p2pledger record document`: store a file that is not a FHIR resource as a record."""

from pathlib import Path

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.records.ingesting import (
    ONE_TIME,
    WITHOUT_RELEASE,
    YES,
    TerminalOperator,
)
from p2pledger.cli.records.patients import patients_given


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
    from p2pledger.custodian.ingest import documents
    from p2pledger.custodian.ingest.file_ingest import FileIngest
    from p2pledger.home.files import read_bounded
    from p2pledger.primitives import limits
    from p2pledger.records.media import media_type_of

    data = read_bounded(file, limits.FHIR_RESOURCE_BYTES_MAX)
    stated = documents.DocumentMetadata(date, [label.upper() for label in labels], authors, encounter, identifier)
    item = documents.document(data, media_type or media_type_of(data, file.name), stated)
    given = patients_given([patient], None)[None]
    ingest = FileIngest(connection, TerminalOperator(connection, yes), one_time, without_release)
    ingest.store_document(item, file.name, given)
