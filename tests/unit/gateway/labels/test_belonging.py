"""The table in docs/consents.md of what is hidden with a visit or a record, on a FHIR server and in a vault."""

import json
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path
from typing import Any, Literal
from unittest.mock import patch

import httpx2
import pytest

from p2pledger.custodian.reads.access_preview import AccessPreview
from p2pledger.custodian.reads.chart_wholes import ChartWholes
from p2pledger.gateway.labels.fetcher import Fetcher
from p2pledger.gateway.upstream.client import Upstream
from p2pledger.gateway.upstream.notices import IN_DOUBT
from p2pledger.health.consent.restrictions import ChartPart, Restrict
from p2pledger.health.fhir.belonging import ChartGraph, RecordTies
from p2pledger.health.fhir.editing import edited
from p2pledger.primitives.errors import Code
from p2pledger.records.consent_names import names_of
from tests.support.client.readers import CUSTODIAN
from tests.support.consents import data, deny, permit
from tests.support.health.world import DAY_MS, PATIENT, PID
from tests.unit.gateway.disclosure.test_upstream_consents import grant, to
from tests.unit.gateway.place import Place, about_ann, observation, place_in
from tests.unit.gateway.vaults import ANN, VaultPlace, vault_place
from tests.unit.gateway.writes.test_feeds import program
from tests.unit.gateway.writes.test_overlay_write import send

pytestmark = pytest.mark.slow


def record(name: str, **more: Any) -> dict[str, Any]:
    kind, identifier = name.split("/")
    return {"resourceType": kind, "id": identifier, **about_ann(kind), **more}


def number(value: str) -> dict[str, str]:
    return {"system": "urn:visit", "value": value}


def diagnoses(*names: str) -> list[dict[str, Any]]:
    return [{"condition": to(f"Condition/{one}")} for one in names]


def replaces(name: str) -> list[dict[str, Any]]:
    return [{"code": "replaces", "target": to(f"DocumentReference/{name}")}]


def shown(answer: httpx2.Response) -> set[str]:
    assert answer.status_code == 200, answer.text
    return {one["resource"]["id"] for one in answer.json().get("entry", ()) if one["search"]["mode"] == "match"}


def with_first_version(resource: dict[str, Any]) -> AbstractContextManager[object]:
    """Serve this as version 1, because the test's FHIR server keeps no earlier versions."""
    read = Upstream.read

    async def versioned(upstream: Upstream, *path: str) -> object:
        return edited(resource) if path[2:] == ("_history", "1") else await read(upstream, *path)

    return patch.object(Upstream, "read", versioned)


OLD, TODAY = to("Encounter/old"), to("Encounter/today")
VISITS = [
    record(
        "Encounter/old",
        identifier=[number("19")],
        diagnosis=[*diagnoses("melanoma", "asthma", "diabetes"), {"condition": to("Procedure/operation")}],
        appointment=[to("Appointment/booking")],
        basedOn=[to("ServiceRequest/referral")],
    ),
    record("Encounter/today", identifier=[number("24")], diagnosis=diagnoses("asthma")),
]
OF_THE_REPORT = [
    record("DiagnosticReport/report", encounter=OLD, result=[to("Observation/panel")], specimen=[to("Specimen/blood")]),
    record("Observation/panel", hasMember=[to("Observation/histology")]),
    record("Observation/histology", specimen=to("Specimen/skin"), derivedFrom=[to("Observation/potassium")]),
    record("Observation/grade", derivedFrom=[to("Observation/histology")]),
    record("Specimen/slide", parent=[to("Specimen/skin")]),
    record("Specimen/skin", request=[to("ServiceRequest/excision")]),
    record("ServiceRequest/excision", specimen=[to("Specimen/skin")]),
]
OF_THE_LETTER = [
    record("DocumentReference/draft"),
    record("DocumentReference/letter", context={"encounter": [OLD]}, relatesTo=replaces("draft")),
    record("DocumentReference/correction", relatesTo=replaces("letter")),
    record("List/set", code={"coding": [{"code": "submissionset"}]}, entry=[{"item": to("DocumentReference/letter")}]),
]
TAMOXIFEN, OPERATION = to("MedicationRequest/tamoxifen"), to("Procedure/operation")
OF_THE_PRESCRIPTION = [
    record("MedicationRequest/tamoxifen", encounter=OLD, identifier=[number("rx")]),
    record("MedicationAdministration/dose", request=TAMOXIFEN, partOf=[to("Procedure/dressing")]),
    record("MedicationDispense/pack", authorizingPrescription=[{"identifier": number("rx")}]),
    record("MedicationStatement/taking", derivedFrom=[to("MedicationDispense/pack")]),
]
DOSE_TODAY = record("MedicationAdministration/dose-today", request=TAMOXIFEN, context=TODAY)
OF_THE_OPERATION = [
    record(
        "Procedure/operation",
        report=[to("DiagnosticReport/findings"), to("DocumentReference/note")],
        reasonReference=[to("DiagnosticReport/screening")],
    ),
    record("DiagnosticReport/findings"),
    record("DocumentReference/note"),
    record("DocumentReference/new-note", relatesTo=replaces("note"), context={"related": [to("Media/photo")]}),
    record("Media/photo"),
    record("Procedure/anaesthesia", partOf=[OPERATION]),
    record("MedicationAdministration/propofol", partOf=[to("Procedure/anaesthesia")]),
    record("Observation/blood-loss", partOf=[OPERATION]),
]
OF_THE_VISIT = [
    *OF_THE_PRESCRIPTION,
    *OF_THE_OPERATION,
    *OF_THE_REPORT,
    *OF_THE_LETTER,
    *map(record, ("Condition/melanoma", "Appointment/booking", "ServiceRequest/referral")),
    record("Encounter/ward", partOf={"identifier": number("19")}),
    record("Observation/numbered", encounter={"identifier": number("19")}),
    record("AllergyIntolerance/latex", encounter=to("Encounter/ward")),
    record("ServiceRequest/stain", encounter=OLD),
    record("DiagnosticReport/later", basedOn=[to("ServiceRequest/stain")]),
    record("Claim/both", item=[{"encounter": [TODAY, OLD]}]),
    record("ClaimResponse/paid", request=to("Claim/both")),
    record("ServiceRequest/passed-on", basedOn=[to("ServiceRequest/stain")]),
    record("Observation/stained", basedOn=[to("ServiceRequest/passed-on")]),
    record("CarePlan/aftercare", encounter=OLD, goal=[to("Goal/remission")]),
    record("Goal/remission"),
    record("Observation/extracted", derivedFrom=[to("DocumentReference/note")]),
    record("Observation/level", basedOn=[TAMOXIFEN]),
    record("DiagnosticReport/scan", encounter=OLD, imagingStudy=[to("ImagingStudy/images")]),
    record("ImagingStudy/images"),
    record("Observation/size", derivedFrom=[to("ImagingStudy/images")]),
    record("DocumentReference/summary", context={"related": [OLD]}),
    record("Communication/message", about=[{"identifier": number("19")}]),
    record("Task/coding", focus=OLD),
    record("Observation/electrolytes", hasMember=[to("Observation/numbered"), to("Observation/stained")]),
    record("DiagnosticReport/chemistry", result=[to("Observation/electrolytes")], specimen=[to("Specimen/serum")]),
    record("Specimen/serum"),
    record("Specimen/swab", extension=[{"url": "urn:example:visit", "valueReference": OLD}]),
]
OTHERS = [
    DOSE_TODAY,
    record("Communication/reminder", encounter=TODAY, about=[OLD]),
    record("DocumentReference/scan-of-today", context={"related": [TODAY, {"identifier": number("accession")}]}),
    record("DiagnosticReport/monitoring", encounter=TODAY, result=[to("Observation/liver")]),
    record("Observation/liver", basedOn=[TAMOXIFEN]),
    *map(record, ("Procedure/dressing", "DiagnosticReport/screening")),
    record("MedicationRequest/renewal", priorPrescription=TAMOXIFEN, basedOn=[to("CarePlan/aftercare")]),
    record("Observation/score", derivedFrom=[to("Observation/histology"), to("Observation/potassium")]),
    record("DiagnosticReport/trend", result=[to("Observation/numbered"), to("Observation/potassium")]),
    record("DiagnosticReport/review", encounter=TODAY, result=[to("Observation/numbered")]),
    record("Observation/partly-in-words", hasMember=[to("Observation/numbered"), {"display": "Sodium"}]),
    record("Condition/asthma"),
    record("Condition/diabetes", category=[{"coding": [{"code": "problem-list-item"}]}]),
    record("Specimen/blood"),
    record("Observation/potassium", encounter={"identifier": number("24")}, specimen=to("Specimen/blood")),
    record("Observation/follow-up", encounter=TODAY, basedOn=[to("ServiceRequest/stain")]),
]
CHART = [*VISITS, *OF_THE_VISIT, *OTHERS]
each_exclusion = pytest.mark.parametrize(
    ("excluded", "hidden"),
    [
        ("Encounter/old", [VISITS[0], *OF_THE_VISIT]),
        ("DiagnosticReport/report", OF_THE_REPORT),
        ("DocumentReference/letter", OF_THE_LETTER),
        ("MedicationRequest/tamoxifen", [*OF_THE_PRESCRIPTION, DOSE_TODAY]),
        ("Procedure/operation", OF_THE_OPERATION),
    ],
)


def restrict(place: VaultPlace, excluded: str, kind: str = "") -> None:
    handles = names_of(CUSTODIAN, PID, [*place.hospital.ward.vault.chart(PID)]).handles
    kind = kind or {"Encounter": "encounter", "Practitioner": "author"}.get(excluded.partition("/")[0], "record")
    unclear = {"encounter": ["Encounter/?"], "author": ["?"]}.get(kind, [])
    named: dict[str, Any] = {f"{kind}s": tuple(handles[f"{kind}/{one}"] for one in (excluded, *unclear))}
    restrict_part(place, ChartPart(**named))


def restrict_part(place: VaultPlace, *parts: ChartPart) -> None:
    ward = place.hospital.ward
    now_ms = ward.chain.now_ms
    assert (
        ward.chain.submit(PATIENT, Restrict(b"r" * 16, PID, "patient", now_ms, now_ms + DAY_MS, parts=parts)) == Code.OK
    )
    ward.chain.tick()


def restrict_upstream(place: Place, patient: str, kind: Literal["class", "encounter"], name: str) -> None:
    keys, now_ms = place.people[patient], place.chain.now_ms
    handle = partial(place.organisation.custodian.handle, keys.did, kind)
    part = (
        ChartPart(classes=(handle(name),))
        if kind == "class"
        else ChartPart(encounters=(handle(name), handle("Encounter/?")))
    )
    place.submit(keys, Restrict(b"r" * 16, keys.did, "patient", now_ms, now_ms + DAY_MS, parts=(part,)))


@each_exclusion
async def test_on_a_fhir_server(place: Place, excluded: str, hidden: list[dict[str, Any]]) -> None:
    """A read by id has no other record at hand, and comes to the same result as a search."""
    place.patient("ann", *CHART)
    await grant(place, permit(deny(**data("related" if excluded.startswith("Encounter/") else "instance", excluded))))
    answer = await place.get("Patient/ann/$everything?_count=100")
    assert shown(answer) - {"ann"} == {one["id"] for one in CHART if one not in hidden}
    assert IN_DOUBT not in answer.text
    for one in CHART:
        read = await place.get(f"{one['resourceType']}/{one['id']}")
        assert read.status_code == (404 if one in hidden else 200), one["id"]


@each_exclusion
async def test_in_a_vault(tmp_path: Path, excluded: str, hidden: list[dict[str, Any]]) -> None:
    async with vault_place(tmp_path, 4, sample=False) as place:
        await place.take(*VISITS)
        await place.take(*OF_THE_VISIT, *OTHERS)
        restrict(place, excluded)
        answer = await place.ask("GET", "Patient/ann/$everything?_count=100")
        assert shown(answer) == {one["id"] for one in CHART if one not in hidden}
        assert IN_DOUBT not in answer.text


@each_exclusion
async def test_a_replica_that_cannot_read_links_hides_no_less(
    tmp_path: Path, excluded: str, hidden: list[dict[str, Any]]
) -> None:
    async with vault_place(tmp_path, 4, sample=False) as place:
        await place.take(*CHART, record("AllergyIntolerance/nuts"))
        restrict(place, excluded)
        with patch.object(ChartWholes, "_read", return_value=None):
            found = shown(await place.ask("GET", "Patient/ann/$everything?_count=100"))
        assert found.isdisjoint(one["id"] for one in hidden) and {"today", "nuts"} <= found
        could_have_results = excluded in ("DiagnosticReport/report", "Procedure/operation")
        assert ("potassium" in found) != could_have_results


async def test_in_a_vault_whose_bundle_had_temporary_references(tmp_path: Path) -> None:
    entries = [{"fullUrl": f"{one['resourceType']}/{one['id']}", "resource": one} for one in CHART]
    text = json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries})
    for serial, one in enumerate(entries):
        text = text.replace(f'"{one["fullUrl"]}"', f'"urn:uuid:{serial}"')
    async with vault_place(tmp_path, 4, sample=False) as place:
        await place.custodian.take_in(text.encode(), [ANN])
        restrict(place, "Encounter/old")
        assert shown(await place.ask("GET", "Patient/ann/$everything?_count=100")) == {
            "today",
            *(one["id"] for one in OTHERS),
        }


@pytest.mark.smoke
async def test_an_earlier_version_is_hidden_with_the_visit_that_a_later_one_names(place: Place) -> None:
    place.patient("ann", *VISITS, observation("result", meta={"versionId": "1"}))
    await grant(place, permit(deny(**data("related", "Encounter/old"))))
    assert (await place.get("Observation/result/_history/1")).status_code == 200
    place.behind.put(record("Observation/result", encounter=OLD, meta={"versionId": "2"}))
    for path in ("_history/1", "_history"):
        with with_first_version(record("Observation/result", meta={"versionId": "1"})):
            assert (await place.get(f"Observation/result/{path}")).status_code == 404


@pytest.mark.parametrize(
    ("excluded", "unclear"),
    [
        (("related", "Encounter/old"), {"encounter": {"display": "Ward 7"}}),
        (("related", "Encounter/old"), {"encounter": {"identifier": number("none")}}),
        (("authoredby", "Practitioner/klein"), {"performer": [{"display": "Ward nurse"}]}),
    ],
)
async def test_what_is_withheld_in_doubt_is_said_to_be_missing(place: Place, excluded: Any, unclear: Any) -> None:
    place.patient("ann", *VISITS, observation("clear"), observation("unclear", **unclear))
    place.behind.put({"resourceType": "Practitioner", "id": "klein"})
    await grant(place, permit(deny(**data(*excluded))))
    for search in ("Observation?patient=ann", "Observation?code=8867-4"):
        answer = await place.get(search)
        assert shown(answer) == {"clear"} and IN_DOUBT in answer.text
    assert IN_DOUBT not in (await place.get("Encounter?patient=ann")).text


async def test_a_result_is_withheld_if_the_order_behind_its_order_cannot_be_looked_up(place: Place) -> None:
    place.patient("ann", *CHART, observation("clear"))
    await grant(place, permit(deny(**data("related", "Encounter/old"))))
    named = Fetcher.named
    with patch.object(Fetcher, "named", lambda self, key: None if key[1] == "stain" else named(self, key)):
        assert shown(await place.get("Observation?patient=ann&_id=stained,electrolytes,clear")) == {"clear"}


PARTLY_UNCLEAR = [
    record("Observation/hidden", encounter=OLD),
    record("Observation/unclear", encounter={"display": "Ward 7"}),
    record("DiagnosticReport/both", result=[to("Observation/hidden"), to("Observation/unclear")]),
]


async def test_a_report_is_withheld_in_doubt_if_one_of_its_results_is(place: Place) -> None:
    place.patient("ann", *VISITS, *PARTLY_UNCLEAR)
    await grant(place, permit(deny(**data("related", "Encounter/old"))))
    answer = await place.get("DiagnosticReport?patient=ann")
    assert not shown(answer) and IN_DOUBT in answer.text


async def test_a_vault_withholds_such_a_report_in_doubt_too(tmp_path: Path) -> None:
    async with vault_place(tmp_path, 4, sample=False) as place:
        await place.take(*VISITS, *PARTLY_UNCLEAR)
        restrict(place, "Encounter/old")
        answer = await place.ask("GET", "DiagnosticReport?patient=ann")
        assert not shown(answer) and IN_DOUBT in answer.text


def test_a_report_hides_no_result_with_the_visit_of_another() -> None:
    """The two visits may be hidden from different readers."""
    results = [record("Observation/first", encounter=OLD), record("Observation/second", encounter=TODAY)]
    report = record("DiagnosticReport/both", result=[to("Observation/first"), to("Observation/second")])
    graph = ChartGraph([RecordTies.of(edited(one)) for one in (*results, report, *VISITS)], {})
    marks = graph.hidden_with(lambda _: set[str](), lambda place: {*graph.visits(place)}, lambda _: False)
    assert marks[:3] == [{"old"}, {"today"}, {"old", "today"}]


async def test_a_vault_says_so_too_and_refuses_a_part_that_it_has_not_listed(tmp_path: Path) -> None:
    async with vault_place(tmp_path, 4, sample=False) as place:
        await place.take(*VISITS, *OF_THE_REPORT, record("Flag/unclear", encounter={"display": "Ward 7"}))
        lists = partial(place.ask, "GET", "Observation?patient=ann")
        restrict(place, "Encounter/old")
        assert IN_DOUBT in (await place.ask("GET", "Flag?patient=ann")).text
        assert IN_DOUBT not in (await lists()).text
        with patch.object(AccessPreview, "_with_related", lambda _, chart: chart):  # As a reader with an index file.
            await place.take(record("Flag/new"))
            assert (await lists()).status_code == 403


def category(*codes: str) -> list[dict[str, Any]]:
    sections, usual = (f"http://terminology.hl7.org/CodeSystem/{x}" for x in ("v2-0074", "observation-category"))
    return [{"coding": [{"system": sections if one.isupper() else usual, "code": one}]} for one in codes]


def with_result(name: str, code: str) -> dict[str, Any]:
    inside = record("Observation/inside", category=category(code))
    return record(name, contained=[inside], result=[{"reference": "#inside"}])


OF_THE_LABORATORY = [
    record("Observation/plain", category=category("laboratory")),
    record("Observation/both", category=category("vital-signs", "laboratory")),
    record("Observation/v2", category=category("LAB")),
    record("DiagnosticReport/blood-count", category=category("HM"), conclusion="anaemia"),
    with_result("DiagnosticReport/containing", "laboratory"),
]
NOT_OF_THE_LABORATORY = [
    record("Observation/pulse", category=category("vital-signs")),
    record("Observation/unsorted"),
    record("DiagnosticReport/x-ray", category=category("RAD")),
    with_result("DiagnosticReport/ecg", "vital-signs"),
    record("ServiceRequest/order", category=category("laboratory")),
]
_WITHOUT_SECOND_CATEGORY = record("Observation/both", category=category("vital-signs"))


async def test_a_hidden_class_covers_the_results_that_are_filed_under_another(tmp_path: Path) -> None:
    async with place_in(tmp_path, rules=4) as place:
        place.patient("ann", *(x | {"meta": {"versionId": "1"}} for x in (*OF_THE_LABORATORY, *NOT_OF_THE_LABORATORY)))
        place.consent("ann")
        restrict_upstream(place, "ann", "class", "laboratory")
        assert (await send(place, "PUT", "Observation/both", _WITHOUT_SECOND_CATEGORY, **program(place))).is_success
        answer = await place.get("Patient/ann/$everything?_count=100")
        assert shown(answer) - {"ann"} == {one["id"] for one in NOT_OF_THE_LABORATORY} and IN_DOUBT not in answer.text
        assert (await place.get("Observation/v2")).status_code == 404


async def test_so_it_does_in_a_vault_and_at_a_replica(tmp_path: Path) -> None:
    async with vault_place(tmp_path, 4, sample=False) as place:
        await place.take(*OF_THE_LABORATORY, *NOT_OF_THE_LABORATORY)
        restrict_part(place, ChartPart(classes=(CUSTODIAN.handle(PID, "class", "laboratory"),)))
        with patch.object(ChartWholes, "_read", return_value=None):
            assert shown(await place.ask("GET", "Patient/ann/$everything?_count=100")) == {"order"}
        await place.take(_WITHOUT_SECOND_CATEGORY | {"status": "amended"})
        answer = await place.ask("GET", "Patient/ann/$everything?_count=100")
        assert shown(answer) == {one["id"] for one in NOT_OF_THE_LABORATORY} and IN_DOUBT not in answer.text
