"""The table in docs/records.md of what a sensitive diagnosis hides under the narrow rule of inheritance."""

import json
from collections.abc import AsyncIterator
from itertools import permutations
from pathlib import Path
from typing import Any

import pytest

from p2pledger.custodian.hospital_rules import combined_labels
from p2pledger.custodian.ingest.label_settings import DEFAULTS, NEW_DEFAULTS
from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.gateway.upstream.notices import ONLY_LATEST
from tests.support.consents import data, deny, labels, permit
from tests.unit.gateway.disclosure.test_upstream_consents import grant, to
from tests.unit.gateway.labels.test_belonging import record, shown, with_first_version
from tests.unit.gateway.next_door import next_door
from tests.unit.gateway.operations.test_bulk_data import manifest_of
from tests.unit.gateway.operations.test_export import fetch
from tests.unit.gateway.place import Place, place_in
from tests.unit.gateway.vaults import vault_place
from tests.unit.gateway.writes.test_feeds import program
from tests.unit.gateway.writes.test_overlay_write import send

pytestmark = pytest.mark.slow


def icd(code: str) -> dict[str, Any]:
    return {"coding": [{"system": "http://hl7.org/fhir/sid/icd-10", "code": code}]}


AT = to("Encounter/stay")
APPENDIX = {"condition": to("Condition/appendix"), "rank": 1}
STAY = record("Encounter/stay", status="in-progress", reasonCode=[icd("K35.8")], diagnosis=[APPENDIX])
STAY |= {"class": {"code": "IMP"}, "meta": {"versionId": "1"}}
TELLING = STAY | {
    "text": {"status": "generated", "div": "<div>Confused at night</div>"},
    "reasonCode": [icd("F05.9"), icd("K35.8")],
    "diagnosis": [{"condition": to("Condition/delirium"), "rank": 1}, APPENDIX | {"rank": 2}],
    "contained": [{"resourceType": "Condition", "id": "inner", "code": icd("F10.2")}],
    "reasonReference": [to("#inner")],
    "extension": [
        {"url": "urn:main", "valueReference": to("Condition/delirium")},
        {"url": "urn:admitting", "valueCodeableConcept": icd("F05.9")},
    ],
}
RECODING = [{"op": "replace", "path": "/reasonCode/0", "value": icd("K35.2")}]
RECODED = TELLING | {"status": "finished", "reasonCode": [icd("K35.2"), icd("F05.9")]}
DELIRIUM = record("Condition/delirium", code=icd("F05.9"), encounter=AT)
CARE = [
    record("Condition/appendix", code=icd("K35.8")),
    record("Flag/falls", code={"text": "Risk of falls"}, encounter=AT),
    record("ServiceRequest/dressing", code={"text": "Change the dressing"}, encounter=AT),
    record("Task/round", focus=to("ServiceRequest/dressing"), encounter=AT),
    record("Task/turning", basedOn=[to("CarePlan/nursing")], encounter=AT),
    record(
        "Flag/ulcer", extension=[{"url": "urn:detail", "valueReference": to("RiskAssessment/braden")}], encounter=AT
    ),
]
PAPERS = [
    record("CarePlan/nursing", encounter=AT),
    record("RiskAssessment/braden", encounter=AT),
    record("CarePlan/calming", addresses=[to("Condition/delirium")], encounter=AT),
    record("Task/sitter", basedOn=[to("CarePlan/calming")], encounter=AT),
    record("DocumentReference/letter", context={"encounter": [AT]}),
    record("Claim/bill", item=[{"encounter": [AT]}]),
    record("ServiceRequest/referral", code={"text": "Referral"}, encounter=AT),
    record("Task/watch", reasonReference=to("Condition/delirium"), encounter=AT),
]
VISIBLE = {"stay", *(one["id"] for one in CARE)}
EVERYTHING = (
    "Patient/ann/$everything?_type=Encounter,Condition,Flag,ServiceRequest,Task,DocumentReference,Claim,CarePlan"
)


@pytest.fixture
async def ward(tmp_path: Path) -> AsyncIterator[Place]:
    (tmp_path / "gateway").mkdir(0o700)
    (tmp_path / "gateway" / DEFAULTS).write_bytes(NEW_DEFAULTS)
    async with place_in(tmp_path) as place:
        place.patient("ann", TELLING, DELIRIUM, *CARE, *PAPERS)
        place.consent("ann")
        yield place


async def test_only_a_stay_on_an_ordinary_ward_is_shown(ward: Place) -> None:
    for stay, visible in (
        (TELLING, VISIBLE),
        (STAY, VISIBLE),
        (TELLING | {"serviceType": {"text": "Psychiatry"}}, {"appendix"}),
        (STAY | {"class": {"code": "AMB"}}, {"appendix"}),
    ):
        ward.behind.put(stay)
        assert shown(await ward.get(EVERYTHING)) == visible


async def test_the_stay_looks_as_if_it_never_had_the_diagnosis(ward: Place) -> None:
    for path in ("Encounter/stay", "Encounter/stay/_history/1"):
        assert (await ward.get(path)).json() == STAY
    for path in ("Encounter?status=in-progress", "Encounter?patient=ann"):
        assert [one["resource"] for one in (await ward.get(path)).json()["entry"]] == [STAY]
    (file,) = (await manifest_of(ward, "Patient/ann/$export?_type=Encounter"))["output"]
    assert (await fetch(ward, file["url"])).json() == STAY


async def test_neither_narrative_nor_history_tells_it_from_another_stay(ward: Place) -> None:
    for name, stay in (("stay", TELLING), ("other", STAY | {"text": TELLING["text"]})):
        ward.behind.put(stay | (own := {"id": name, "meta": {"versionId": "2"}}))
        history = await ward.get(f"Encounter/{name}/_history")
        assert [x["resource"] for x in history.json()["entry"] if "issue" not in x["resource"]] == [STAY | own]
        assert ONLY_LATEST in history.text
        with with_first_version(stay | {"id": name}):
            assert (await ward.get(f"Encounter/{name}/_history/1")).status_code == 404
    await grant(ward, permit(**labels("N")))
    async with next_door(ward) as door:
        door.knows("ann")
        assert shown(answer := await door.get("Encounter?patient=ann")) == {"stay", "other"}
        assert "Confused" not in answer.text
    await grant(ward, permit())
    with with_first_version(TELLING):
        assert (await ward.get("Encounter/stay/_history/1")).json() == TELLING


async def test_another_member_gets_the_same_stay_and_is_told_of_doubt(ward: Place) -> None:
    ward.behind.put(record("Encounter/old"))
    ward.behind.put(record("Observation/unclear", encounter={"display": "Ward 7"}))
    await grant(ward, permit(deny(**data("related", "Encounter/old")), **labels("N")))
    async with next_door(ward) as door:
        door.knows("ann")
        (entry,) = (await door.get("Encounter?patient=ann")).json()["entry"]
        assert entry["resource"] == STAY
        assert not shown(await door.get("Encounter?patient=ann&reason-code=F05.9"))
        assert "incomplete" in (await door.get("Observation?patient=ann")).text


async def test_no_search_finds_or_misses_the_stay_by_its_hidden_diagnosis(ward: Place) -> None:
    for start in ("Encounter?", "Encounter?patient=ann&", "Patient?_has:Encounter:patient:"):
        for search in ("reason-code=F05.9", "diagnosis=Condition/delirium", "reason-reference:missing=false"):
            assert not shown(await ward.get(start + search)), start + search
        assert shown(await ward.get(start + "reason-code=K35.8"))
    for search in ("reason-code:not=F05.9", "diagnosis:missing=true", "_sort=-reason-code"):
        assert (await ward.get(f"Encounter?patient=ann&{search}")).status_code == 400


async def test_writing_the_stay_back_keeps_the_diagnosis_and_does_not_show_it(ward: Place) -> None:
    headers = ward.token(scope="user/*.cruds") | {"Prefer": "return=representation"}
    sent = STAY | {"status": "finished", "reasonCode": [icd("K35.2")]}
    patch = json.dumps([{"op": "replace", "path": "/status", "value": "onleave"}])
    url = f"{ward.url}/Encounter/stay"
    for answer in (
        await ward.http.put(url, headers=headers, json=sent),
        await ward.http.patch(url, headers=headers | {"Content-Type": "application/json-patch+json"}, content=patch),
    ):
        assert answer.status_code == 200 and "F05" not in answer.text and "delirium" not in answer.text
    stored = ward.behind.records["Encounter", "stay"].resource
    assert stored == TELLING | {"status": "onleave", "reasonCode": [icd("K35.2"), icd("F05.9")], "meta": stored["meta"]}


async def test_a_source_that_edits_the_stay_as_it_has_read_it_keeps_the_diagnosis(ward: Place) -> None:
    feed = program(ward, scope="system/*.cruds") | {"Purpose-Of-Use": "TREAT"}
    read = (await ward.get("Encounter/stay", **feed)).json()
    written = await send(ward, "PUT", "Encounter/stay", read | {"status": "finished"}, **feed)
    assert (
        await send(ward, "PATCH", "Encounter/stay", RECODING, **feed, **{"If-Match": written.headers["etag"]})
    ).is_success
    assert ward.behind.records["Encounter", "stay"].resource | {"meta": STAY["meta"]} == RECODED


@pytest.mark.parametrize("order", [*permutations(range(3))], ids=str)
async def test_a_vault_shows_the_same_in_any_order_of_arrival(tmp_path: Path, order: tuple[int, ...]) -> None:
    (tmp_path / DEFAULTS).write_bytes(NEW_DEFAULTS)
    async with vault_place(tmp_path, 4, sample=False) as place:
        for step in order:
            await place.take(*([TELLING if order[0] < order[2] else STAY], [DELIRIUM], [*CARE, *PAPERS])[step])
        assert shown(await place.ask("GET", EVERYTHING)) == VISIBLE
        assert (await place.ask("GET", "Encounter/stay")).json() | {"meta": STAY["meta"]} == STAY


@pytest.mark.parametrize("rule", ["standard", "wide"])
def test_a_stated_rule_overrides_the_default_of_a_new_hospital(rule: str) -> None:
    new, stated = {DEFAULTS: NEW_DEFAULTS}, {"labels/settings.toml": f'inheritance = "{rule}"'.encode()}
    old, narrow, other, both = (LabellingPolicy.of_files(x, Path("labels")) for x in ({}, new, stated, new | stated))
    assert combined_labels(old, narrow).is_narrow and combined_labels(narrow, old).is_narrow
    assert not any(x.is_narrow for x in (old, both, combined_labels(other, narrow), combined_labels(narrow, other)))
