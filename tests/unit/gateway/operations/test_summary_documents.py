"""`$summary` quotes each hospital's newest documents, names those that it has not read, and looks inside reports."""

import json
from base64 import b64encode
from pathlib import Path
from typing import Any

import pytest

from p2pledger.custodian.client import CustodianClient
from p2pledger.gateway.formats.fhir_xml import to_xml
from p2pledger.gateway.operations.summary_documents import content_of
from p2pledger.primitives.errors import Unavailable
from tests.unit.gateway.operations.test_summary import ALLERGIES, MEDICATION, RESULTS, listed, sections
from tests.unit.gateway.place import Place, observation
from tests.unit.gateway.two_hospitals import lakeside, person
from tests.unit.gateway.vaults import vault_place

pytestmark = pytest.mark.slow


def ccd(text: str, day: str = "20240301", confidentiality: str = "N") -> bytes:
    return f"""<ClinicalDocument xmlns="urn:hl7-org:v3"><title>Care</title><effectiveTime value="{day}"/>
        <confidentialityCode code="{confidentiality}" codeSystem="2.16.840.1.113883.5.25"/>
        <component><structuredBody><component><section><code code="{ALLERGIES}" codeSystem="2.16.840.1.113883.6.1"/>
        <text>{text}</text></section></component></structuredBody></component></ClinicalDocument>""".encode()


def ips() -> dict[str, Any]:
    section = {"code": {"coding": [{"code": MEDICATION}]}, "entry": [{"reference": "urn:uuid:1"}]}
    resources = [
        {"resourceType": "Composition", "date": "2024-04-01", "section": [section]},
        {
            "resourceType": "MedicationStatement",
            "status": "completed",
            "medicationReference": {"reference": "urn:uuid:2"},
        },
        {"resourceType": "Medication", "code": {"text": "Bisoprolol"}},
    ]
    entries = [{"fullUrl": f"urn:uuid:{at}", "resource": one} for at, one in enumerate(resources)]
    return {"resourceType": "Bundle", "type": "document", "entry": entries}


def filed(name: str, data: bytes, patient: str = "ann") -> list[dict[str, Any]]:
    content = [{"attachment": {"contentType": "text/xml", "url": f"Binary/{name}"}}]
    about = {"subject": {"reference": f"Patient/{patient}"}, "status": "current", "date": "2024-06-01T08:00:00Z"}
    return [
        {"resourceType": "DocumentReference", "id": name, "content": content, **about},
        {"resourceType": "Binary", "id": name, "contentType": "text/xml", "data": b64encode(data).decode()},
    ]


async def test_each_hospitals_newest_document_is_quoted_unless_it_is_hidden(place: Place) -> None:
    async with lakeside(place) as lake:
        place.patient("17")
        lake.patient("ann")
        for one in person("17", "756.1"), *filed("ccd", ccd("Penicillin"), "17"):
            place.behind.put(one)
        own = {"a": ccd("Outdated", "2019"), "b": ccd("Latex"), "c": ccd("Secret", "2025", "R")}
        for name, data in (own | {"d": json.dumps(ips()).encode()}).items():
            for one in person("ann", "756.1"), *filed(name, data):
                lake.behind.put(one)
        place.consent("17", to=lake.home)
        lake.consent("ann")
        answer = await lake.get("Patient/ann/$summary")
        allergies, medicines = (sections(answer.json())[one]["text"]["div"] for one in (ALLERGIES, MEDICATION))
        assert all(one in allergies for one in ("Penicillin", "Care, City, 2024-03-01", "Latex")), allergies
        assert "Bisoprolol" in medicines
        assert not any(one in answer.text for one in ("Outdated", "Secret", "NOT READ", "Binary"))


async def test_a_document_in_a_vault_is_quoted_or_named_as_not_read(tmp_path: Path) -> None:
    async with vault_place(tmp_path, sample=False) as place:
        await place.take(person("ann", "756.1"), *filed("ccd", ccd("Penicillin")))
        assert "Penicillin" in (await place.ask("GET", "Patient/ann/$summary")).text
        narrow = await place.ask("GET", "Patient/ann/$summary", scope="user/Patient.rs user/DocumentReference.rs")
        assert "Penicillin" not in narrow.text and "NOT READ" in sections(narrow.json())[ALLERGIES]["text"]["div"]


async def test_a_missing_file_does_not_cost_the_summary_while_the_vault_service_fails(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(*_: object) -> None:
        raise Unavailable("the vault service does not answer")

    place.patient("ann", filed("lost", b"")[0])
    place.consent("ann")
    assert (await place.get("Patient/ann/$summary")).status_code == 200
    monkeypatch.setattr(CustodianClient, "handles", fail)
    answer = await place.get("Patient/ann/$summary")
    assert answer.status_code == 200 and "NOT READ" in sections(answer.json())[ALLERGIES]["text"]["div"]


async def test_the_last_document_of_a_day_is_quoted(place: Place) -> None:
    place.patient("ann")
    for name, text, hour in (("a", "Outdated", "08"), ("b", "Latex", "17"), ("c", "Outdated", "09")):
        for one in filed(name, ccd(text, f"20240301{hour}00-0500")):
            place.behind.put(one)
    place.consent("ann")
    answer = await place.get("Patient/ann/$summary")
    assert "Latex" in answer.text and "Outdated" not in answer.text


def test_a_section_without_information_replaces_no_older_one() -> None:
    unknown = ips()
    unknown["entry"][1]["resource"]["medicationCodeableConcept"] = {"coding": [{"code": "no-medication-info"}]}
    files = [ccd("<paragraph>Not on file</paragraph>"), ccd("No known allergies")]
    files += [json.dumps(one).encode() for one in (unknown, ips())]
    assert [content_of(one).sections[0].is_empty for one in files] == [True, False, True, False]


def test_a_narrative_may_have_html_entities() -> None:
    document = ips()
    document["entry"][0]["resource"]["section"][0]["text"] = {"div": "<div>&lt;50 &micro;g</div>"}
    assert "&lt;50 \u00b5g" in content_of(json.dumps(document).encode()).sections[0].xhtml


async def test_a_result_inside_a_report_is_listed(place: Place) -> None:
    result = observation("k", "2823-3", valueQuantity={"value": 6.9}, interpretation=[{"text": "Critically high"}])
    place.patient("ann", {"resourceType": "DiagnosticReport", "id": "lab", "status": "final", "contained": [result]})
    place.consent("ann")
    results = sections((await place.get("Patient/ann/$summary")).json())[RESULTS]
    assert listed(results) == ["DiagnosticReport/lab"] and "6.9: Critically high" in results["text"]["div"]


def test_a_quotation_has_no_links_or_scripts_and_marks_deleted_text() -> None:
    text = '<content revised="delete">Iodine</content><linkHtml href="x">&lt;b</linkHtml><script>x</script>'
    assert content_of(ccd(text)).sections[0].xhtml == "<div>[DELETED: Iodine]&lt;b</div>"


def test_a_fhir_document_reads_the_same_in_xml() -> None:
    assert content_of(to_xml(ips())) == content_of(json.dumps(ips()).encode())
