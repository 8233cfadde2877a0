"""F-39: any medium can be a record, with what its custodian states."""

import base64
import dataclasses
import json
from pathlib import Path

import pytest

from p2pledger.custodian.ingest.documents import DocumentMetadata, document, prepare_document
from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.custodian.ingest.seal import prepare_part
from p2pledger.custodian.ingest.split_by_patient import Charts
from p2pledger.primitives.errors import InvalidInput, Rejected
from p2pledger.records.media import ending_of, line_of, media_type_of
from p2pledger.records.vault import Vault
from tests.support.cda import HIV_TEST, SCHIZOPHRENIA, cda
from tests.unit.custodian.ingest.test_ingest import CUSTODIAN, ORIGIN, PATIENT

PDF = b"%PDF-1.7\n\x00\xff scanned"
STATED = DocumentMetadata(date="2022-03-05", labels=("N",))


@pytest.mark.parametrize(
    ("data", "name", "kind", "ending"),
    [
        (PDF, "scan", "application/pdf", "pdf"),
        (bytes(128) + b"DICM", "image.bin", "application/dicom", "dcm"),
        (b'<?xml version="1.0"?><ClinicalDocument/>', "letter", "text/xml", "xml"),
        (b"a;b\n", "values.CSV", "text/csv", "csv"),
        (b"\x00", "unknown", "application/octet-stream", "bin"),
    ],
)
def test_a_file_is_known_by_what_it_holds_and_else_by_its_name(data: bytes, name: str, kind: str, ending: str) -> None:
    assert media_type_of(data, name) == kind
    assert ending_of(kind) == ending


def test_among_others_a_document_is_a_line_of_json() -> None:
    line = json.loads(line_of("application/pdf", PDF))
    assert (line["resourceType"], base64.b64decode(line["data"])) == ("Binary", PDF)
    assert line_of("application/fhir+json", b'{\n "a": 1.50\r\n}') == b'{ "a": 1.50}\n'


def test_a_document_is_a_record_with_what_its_custodian_states(tmp_path: Path) -> None:
    """Its exact bytes come back; consents find it by class, labels, author, encounter and id."""
    stated = DocumentMetadata("2022-03-05", ("PSY",), ("Practitioner/7",), "e1", "letter")
    made = prepare_document(document(PDF, "application/pdf", stated), ORIGIN, PATIENT)
    (entry,) = made.manifest.entries
    assert (entry.media_type, entry.size, entry.month) == ("application/pdf", len(PDF), 202203)
    assert (entry.resource_class, entry.labels, entry.resource_id) == ("document", ("PSY", "R"), "letter")
    assert entry.authors == ("Practitioner/7",) and entry.encounter is not None
    assert made.operation.schema == 4
    vault = Vault(tmp_path / "vault", CUSTODIAN.box)
    vault.put_batch(made.operation.batch_id, made.sealed_manifest, made.objects)
    assert vault.open_record(made.manifest.ref(0), made.operation.root) == PDF


def test_a_letter_of_a_sensitive_stay_is_sensitive() -> None:
    origin = dataclasses.replace(ORIGIN, earlier=lambda pid: [("Encounter", "e1", ("PSY", "R"))])
    made = prepare_document(
        document(PDF, "application/pdf", dataclasses.replace(STATED, encounter="e1")), origin, PATIENT
    )
    assert made.manifest.entries[0].labels == ("PSY", "R")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_what_a_clinical_document_says_of_itself_counts_too(encoding: str) -> None:
    def labels(code: str) -> tuple[str, ...]:
        text = f"<ClinicalDocument><confidentialityCode {code} codeSystem='2.16.840.1.113883.5.25'/></ClinicalDocument>"
        made = prepare_document(document(text.encode(encoding), "text/xml", STATED), ORIGIN, PATIENT)
        return made.manifest.entries[0].labels

    assert labels('code="N"') == ("N",)
    assert labels('code="R"') == labels('nullFlavor="UNK"') == ("R",)


@pytest.mark.parametrize(
    ("data", "kind", "stated", "reason"),
    [
        (PDF, "application/zip", STATED, "'application/zip' is not one of"),
        (b"", "application/pdf", STATED, "document of 0 bytes"),
        (PDF, "application/pdf", DocumentMetadata("2022", ()), "a document needs a label"),
        (PDF, "application/pdf", DocumentMetadata("2022", ("SECRET",)), "'SECRET' is not one of"),
    ],
)
def test_what_is_not_stated_or_not_known_is_refused(
    data: bytes, kind: str, stated: DocumentMetadata, reason: str
) -> None:
    with pytest.raises(InvalidInput, match=reason):
        document(data, kind, stated)


def test_a_date_that_is_none_is_refused() -> None:
    with pytest.raises(Rejected, match="date"):
        prepare_document(document(PDF, "application/pdf", DocumentMetadata("soon", ("N",))), ORIGIN, PATIENT)


def test_a_stated_label_stands_for_a_scan_but_not_against_the_codes_of_a_cda_document() -> None:
    origin = dataclasses.replace(ORIGIN, judges=LabellingPolicy(restricts_unexamined=True))
    items = document(PDF, "application/pdf", STATED), document(cda(SCHIZOPHRENIA), "text/xml", STATED)
    found = [prepare_document(one, origin, PATIENT).manifest.entries[0].labels for one in items]
    assert found == [("N",), ("PSY", "R")]


def test_cda_files_in_a_folder_join_their_patients_chart_with_their_exact_bytes(tmp_path: Path) -> None:
    patient = {"resourceType": "Patient", "id": "ann", "identifier": [{"system": "urn:oid:2.999.9", "value": "A7"}]}
    files = {"a.xml": cda(), "b.xml": cda(HIV_TEST), "c.json": json.dumps(patient).encode(), "style.xml": b"<style/>"}
    for name, data in files.items():
        (tmp_path / name).write_bytes(data)
    charts = Charts()
    charts.read([tmp_path])
    (part,) = charts.parts("ann")
    first, second, _ = prepare_part(part, ORIGIN, PATIENT).manifest.entries
    assert (first.media_type, first.resource_class, first.month, first.labels) == (
        "text/xml",
        "document",
        202203,
        ("N",),
    )
    assert second.labels == ("HIV", "R") and second.resource_id != first.resource_id
    assert part.items[1].data == cda(HIV_TEST)
    assert [one.count for one in charts.left_out.values()] == [1]


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (cda("<value>"), "cannot be read: mismatched tag: line 15"),
        (b"<Bundle/>", "not a CDA document, and FHIR must be JSON"),
        (cda(header="<recordTarget/>"), "several patients"),
    ],
)
def test_xml_that_cannot_be_filed_is_refused(data: bytes, reason: str) -> None:
    with pytest.raises(Rejected, match=reason):
        Charts().read_data(data, "letter.xml")
