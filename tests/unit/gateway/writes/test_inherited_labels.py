"""No update takes a label from the records that inherit it (docs/reference/fhir-writes.md, "What an update keeps")."""

import json
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from p2pledger.client.times import instant
from p2pledger.custodian.ingest.label_settings import DEFAULTS, NEW_DEFAULTS
from p2pledger.health.fhir.kept_marks import as_former
from p2pledger.wallet.consents import Scope
from tests.support.health.world import PID
from tests.unit.gateway.disclosure.test_upstream_consents import to
from tests.unit.gateway.labels.test_belonging import diagnoses, number, record, shown
from tests.unit.gateway.labels.test_stays import icd
from tests.unit.gateway.place import HOUR_MS, Place, place_in
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.vaults import ANN, VaultPlace, vault_place
from tests.unit.gateway.writes.test_everyday_writes import AMEND, stored
from tests.unit.gateway.writes.test_feeds import program
from tests.unit.gateway.writes.test_overlay_write import bundle, send

pytestmark = pytest.mark.slow
Resource = dict[str, Any]
PSYCHIATRY, STAY = {"serviceType": {"text": "Psychiatry"}}, {"class": {"code": "IMP"}}


@dataclass(frozen=True)
class Case:
    """A record, the elements that its update replaces or leaves out, and a record that must stay hidden."""

    before: Resource
    change: Resource
    heir: Resource
    others: Sequence[Resource] = ()

    @property
    def path(self) -> str:
        return f"{self.before['resourceType']}/{self.before['id']}"

    @property
    def after(self) -> Resource:
        """The update of a writer who knows nothing of security labels."""
        return {name: one for name, one in (self.before | self.change | {"meta": None}).items() if one is not None}


def letter(name: str, visit: Resource) -> Resource:
    return record(f"DocumentReference/{name}", context={"encounter": [visit]})


CASES = [
    Case(  # A report no longer lists its result.
        record("DiagnosticReport/a", result=[to("Observation/a-heir")], **HIV),
        {"result": None},
        record("Observation/a-heir"),
    ),
    Case(  # A panel lists another member.
        record("Observation/b", hasMember=[to("Observation/b-heir")], **HIV),
        {"hasMember": [{"display": "pending"}]},
        record("Observation/b-heir"),
    ),
    Case(  # An order gets another number.
        record("ServiceRequest/c", identifier=[number("c")], **HIV),
        {"identifier": [number("c2")]},
        record("Observation/c-heir", basedOn=[{"identifier": number("c")}]),
    ),
    Case(  # A result no longer names its order.
        record("Observation/d", basedOn=[to("ServiceRequest/d-heir")], **HIV),
        {"basedOn": None},
        record("ServiceRequest/d-heir"),
    ),
    Case(  # A result names another specimen.
        record("Observation/e", specimen=to("Specimen/e-heir"), **HIV),
        {"specimen": {"display": "blood"}},
        record("Specimen/e-heir"),
    ),
    Case(  # A stay leaves out its service, and still has a diagnosis with the same label.
        record("Encounter/f", reasonCode=[{"text": "Psychiatry"}], **PSYCHIATRY, **STAY),
        {"serviceType": None},
        record("Observation/f-heir", encounter=to("Encounter/f")),
    ),
    Case(  # A stay lists only the reason that its sender knows.
        record("Encounter/g", reasonCode=[icd("K35.8"), icd("F10.2")], **STAY),
        {"reasonCode": [icd("K35.2")]},
        letter("g-heir", to("Encounter/g")),
    ),
    Case(  # The same with a diagnosis.
        record("Encounter/h", diagnosis=diagnoses("h-delirium"), **STAY),
        {"diagnosis": diagnoses("h-appendix")},
        letter("h-heir", to("Encounter/h")),
        [record("Condition/h-delirium", code=icd("F05.9")), record("Condition/h-appendix", code=icd("K35.8"))],
    ),
    Case(  # A stay loses the number by which its diagnosis names it.
        record("Encounter/i", identifier=[number("i")], **STAY),
        {"identifier": None},
        letter("i-heir", to("Encounter/i")),
        [record("Condition/i-delirium", code=icd("F05.9"), encounter={"identifier": number("i")})],
    ),
    Case(  # A diagnosis names the latest visit.
        record("Condition/j", code=icd("F32.9"), encounter=to("Encounter/j-first")),
        {"encounter": to("Encounter/j-second")},
        letter("j-heir", to("Encounter/j-first")),
        [record("Encounter/j-first"), record("Encounter/j-second")],
    ),
    Case(  # An order leaves out its reason. It still has that label from its visit, but not for its results.
        record("ServiceRequest/k", encounter=to("Encounter/k-visit"), reasonReference=[to("Condition/k-reason")]),
        {"reasonReference": None},
        record("Observation/k-heir", basedOn=[to("ServiceRequest/k")]),
        [
            record("Encounter/k-visit"),
            record("Condition/k-reason", code=icd("F32.9"), encounter=to("Encounter/k-visit")),
        ],
    ),
    Case(  # An order loses its code. It still has that label from one result, but not for the others.
        record("ServiceRequest/l", code=icd("B20")),
        {"code": {"text": "Blood count"}},
        record("Observation/l-heir", basedOn=[to("ServiceRequest/l")]),
        [record("Observation/l-load", code=icd("B20"), basedOn=[to("ServiceRequest/l")])],
    ),
    Case(  # A result leaves out its order.
        record("Observation/m", basedOn=[to("ServiceRequest/m-order")]),
        {"basedOn": None},
        record("Observation/m-heir", derivedFrom=[to("Observation/m")]),
        [record("ServiceRequest/m-order", **HIV)],
    ),
    Case(  # A visit names another programme.
        record("Encounter/n", episodeOfCare=[to("EpisodeOfCare/n-first")]),
        {"episodeOfCare": [to("EpisodeOfCare/n-second")]},
        record("Observation/n-heir", encounter=to("Encounter/n")),
        [record("EpisodeOfCare/n-first", **HIV), record("EpisodeOfCare/n-second")],
    ),
]
HEIRS_TYPES = "Patient/ann/$everything?_count=200&_type=Observation,ServiceRequest,Specimen,DocumentReference"
POTASSIUM = record("Observation/potassium")


def fill(place: Place, *resources: Resource) -> None:
    for one in resources:
        place.behind.put(one | {"meta": one.get("meta", {}) | {"versionId": "1"}})


@pytest.fixture(params=["standard", "narrow"])
async def ward(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[Place]:
    (tmp_path / "gateway").mkdir(0o700)
    if request.param == "narrow":
        (tmp_path / "gateway" / DEFAULTS).write_bytes(NEW_DEFAULTS)
    async with place_in(tmp_path) as place:
        place.patient("ann")
        fill(place, POTASSIUM, *(one for case in CASES for one in (case.before, case.heir, *case.others)))
        place.consent("ann")
        yield place


async def test_a_sources_update_exposes_no_heir_and_its_repetition_changes_nothing(ward: Place) -> None:
    feed = program(ward)
    assert shown(await ward.get(HEIRS_TYPES)) == {"potassium"}
    versions = []
    for _ in range(2):
        sent = bundle(*(("PUT", one.path, one.after) for one in CASES))
        assert (answer := await send(ward, "POST", "", sent, **feed)).is_success, answer.text
        assert shown(await ward.get(HEIRS_TYPES)) == {"potassium"}
        versions.append([stored(ward, one.path) for one in CASES])
    for first, second in zip(*versions, strict=True):
        assert first | {"meta": first["meta"].get("security")} == second | {"meta": second["meta"].get("security")}
    assert stored(ward, "Encounter/g")["reasonCode"] == [icd("K35.2"), icd("F10.2")]


async def test_nor_does_that_of_another_writer_who_names_no_version(ward: Place) -> None:
    ward.consent("ann", scope=Scope(labels=None), purposes=["HOPERAT"])
    for one in CASES:
        answer = await send(ward, "PUT", one.path, one.after, **{"Purpose-Of-Use": "HOPERAT"})
        assert answer.is_success, (one.path, answer.text)
    assert shown(await ward.get(HEIRS_TYPES)) == {"potassium"}


async def test_only_a_writer_who_has_read_a_sensitive_link_removes_it(ward: Place) -> None:
    """Under the narrow rule the doctor gets the stay, and cannot know what its number protects."""
    await send(ward, "PATCH", "Encounter/i", [{"op": "remove", "path": "/identifier"}])
    ward.consent("ann", scope=Scope(labels=None), purposes=["HOPERAT"])
    removal = [{"op": "remove", "path": "/result"}]
    assert (await send(ward, "PATCH", "DiagnosticReport/a", removal, **{"Purpose-Of-Use": "HOPERAT"})).is_success
    assert shown(await ward.get(HEIRS_TYPES)) == {"potassium", "a-heir"}


async def test_an_ordinary_record_is_stored_as_it_was_sent(place: Place) -> None:
    place.patient("ann")
    report = record("DiagnosticReport/r", identifier=[number("r")], result=[to("Observation/potassium")])
    fill(place, POTASSIUM, report, record("Encounter/stay", identifier=[number("v")], reasonCode=[icd("K35.8")]))
    for name in ("DiagnosticReport/r", "Encounter/stay"):
        assert (await send(place, "PUT", name, record(name), **program(place))).is_success
        assert stored(place, name) | {"meta": None} == record(name, meta=None)


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (PSYCHIATRY, {"serviceType": {"text": "Surgery"}}),
        ({"location": [{"location": to("Location/psychiatry")}]}, {"location": [{"location": to("Location/surgery")}]}),
    ],
)
async def test_a_transfer_shows_the_stay_and_its_later_records_only(
    ward: Place, before: Resource, after: Resource
) -> None:
    def result(name: str, stored_h: int, dated_h: int | None, version: str = "1") -> Resource:
        dated = {} if dated_h is None else {"effectiveDateTime": instant(now_ms + dated_h * HOUR_MS)}
        meta = {"lastUpdated": instant(now_ms + stored_h * HOUR_MS), "versionId": version}
        return record(f"Observation/{name}", encounter=to("Encounter/stay"), meta=meta, **dated)

    now_ms, feed, moved = ward.chain.now_ms, program(ward), record("Encounter/stay", **after, **STAY)
    for name in ("psychiatry", "surgery"):
        ward.behind.put({"resourceType": "Location", "id": name, "type": [{"text": name}]})
    fill(ward, record("Encounter/stay", **before, **STAY), record("Condition/cold", encounter=to("Encounter/stay")))
    for _ in range(2):
        assert (await send(ward, "PUT", "Encounter/stay", moved, **feed)).is_success
    assert (
        await send(ward, "PATCH", "Encounter/stay", [{"op": "add", "path": "/status", "value": "onleave"}])
    ).is_success
    assert len(stored(ward, "Encounter/stay")["extension"]) == 1
    earlier = result("old", -2, -2), result("planned", -2, 2), result("late", 2, -2), result("amended", 2, None, "2")
    for one in (*earlier, result("new", 2, 2, "2"), result("undated", 2, None)):
        ward.behind.put(one)
    assert shown(await ward.get(HEIRS_TYPES)) == {"potassium", "new", "undated"}
    for path in ("Encounter?patient=ann&_id=stay", "Encounter?_id=stay", "Encounter/stay", "Patient/ann/$everything"):
        answer = await ward.get(path)
        assert "onleave" in answer.text and not any(one in answer.text for one in ("PSY", "former", "cold")), path


async def test_a_correction_does_not_move_a_record_past_a_transfer(place: Place) -> None:
    before, after = (instant(place.chain.now_ms + hours * HOUR_MS) for hours in (-2, 2))
    feed, stay = program(place), to("Encounter/stay")
    order = record("ServiceRequest/planned", encounter=stay, occurrenceDateTime=after)
    signed, note = order | {"id": "signed", "authoredOn": before}, letter("note", stay) | {"date": before}
    later = record("Observation/later", encounter=stay, effectiveDateTime=after)
    place.patient("ann")
    place.consent("ann")
    fill(place, record("Encounter/stay", **PSYCHIATRY, **STAY), later | {"meta": {"lastUpdated": after}})
    fill(place, *(one | {"meta": {"lastUpdated": before}} for one in (order, signed, note)))
    moved = record("Encounter/stay", serviceType={"text": "Surgery"}, **STAY)
    assert (await send(place, "PUT", "Encounter/stay", moved, **feed)).is_success
    corrections = order | {"status": "revoked"}, signed | {"status": "revoked"}, note | {"date": after}
    for one in (*corrections, later | {"effectiveDateTime": instant(place.chain.now_ms + 3 * HOUR_MS)}):
        path = f"{one['resourceType']}/{one['id']}"
        assert (await send(place, "PUT", path, one, **feed)).is_success
        new = stored(place, path)
        place.behind.put(new | {"meta": new["meta"] | {"lastUpdated": after}})
    assert shown(await place.get(HEIRS_TYPES)) == {"later"}
    assert "security" not in stored(place, "ServiceRequest/signed")["meta"]


async def test_the_history_that_her_new_ward_takes_is_shown_whatever_its_onset(place: Place) -> None:
    before, after = (instant(place.chain.now_ms + hours * HOUR_MS) for hours in (-2, 2))
    feed, stay = program(place), to("Encounter/stay")
    onset, taking = {"encounter": stay, "onsetDateTime": "1990"}, {"context": stay, "effectiveDateTime": "2020"}
    earlier = record("AllergyIntolerance/earlier", **onset), record("Condition/earlier", **onset)
    place.patient("ann")
    place.consent("ann")
    fill(place, record("Encounter/stay", **PSYCHIATRY, **STAY))
    fill(place, *(one | {"meta": {"lastUpdated": before}} for one in earlier))
    moved = record("Encounter/stay", serviceType={"text": "Surgery"}, **STAY)
    assert (await send(place, "PUT", "Encounter/stay", moved, **feed)).is_success
    paths = [f"{one['resourceType']}/earlier" for one in earlier]
    for path, one in zip(paths, earlier, strict=True):
        assert (await send(place, "PUT", path, one | {"recordedDate": after}, **feed)).is_success
    for one in (
        *(stored(place, path) for path in paths),
        record("Condition/late", **onset, recordedDate=before),
        record("Condition/diabetes", **onset),
        record("AllergyIntolerance/nuts", **onset),
        record("AllergyIntolerance/amended", **onset, recordedDate=after, meta={"versionId": "2"}),
        record("MedicationStatement/warfarin", **taking, dateAsserted=after),
    ):
        place.behind.put(one | {"meta": {"versionId": "1", **one.get("meta", {}), "lastUpdated": after}})
    assert shown(await place.get("Patient/ann/$everything")) == {
        "ann",
        "stay",
        "diabetes",
        "nuts",
        "amended",
        "warfarin",
    }


@pytest.mark.parametrize(("former", "current", "status"), [(1, 2, 412), (2, 1, 200), (2, 0, 201)])
async def test_a_condition_counts_all_matches_but_those_by_a_former_number(
    place: Place, former: int, current: int, status: int
) -> None:
    numbers = [as_former(number("c"))] * former + [number("c")] * current
    place.patient("ann")
    place.consent("ann")
    fill(place, *(record(f"ServiceRequest/{at}", identifier=[one]) for at, one in enumerate(numbers)))
    sent = {name: one for name, one in record("ServiceRequest/x", identifier=[number("c")]).items() if name != "id"}
    assert (await send(place, "PUT", "ServiceRequest?identifier=urn:visit|c", sent)).status_code == status


async def test_a_former_number_is_neither_shown_nor_in_the_way_of_another_record(ward: Place) -> None:
    feed, (order, stay) = program(ward), (CASES[2], CASES[8])
    for case in (order, stay):
        assert (await send(ward, "PUT", case.path, case.after, **feed)).is_success
    assert "identifier" not in (await ward.get("Encounter/i")).json()
    another = {name: one for name, one in record("ServiceRequest/x", identifier=[number("c")]).items() if name != "id"}
    answers = [await send(ward, "PUT", "ServiceRequest?identifier=urn:visit|c", another, **feed) for _ in range(2)]
    assert [one.status_code for one in answers] == [201, 200]


async def heirs_in(vault: VaultPlace) -> set[str]:
    vault.hospital.ward.chain.tick()
    return shown(await vault.ask("GET", HEIRS_TYPES))


@pytest.mark.parametrize("rule", ["standard", "narrow"])
async def test_in_a_vault_an_heir_that_arrives_after_the_update_is_hidden_too(tmp_path: Path, rule: str) -> None:
    if rule == "narrow":
        (tmp_path / DEFAULTS).write_bytes(NEW_DEFAULTS)
    async with vault_place(tmp_path, 4, sample=False) as vault:
        vault.hospital.staff("dr-weber,physician,,", "feed,clerk,,")
        await vault.take(POTASSIUM, *(one for case in CASES for one in (case.before, *case.others)))
        for case in CASES:
            first, again = [await vault.ask("PUT", case.path, case.after, "feed", "system/*.cu") for _ in range(2)]
            assert (first.status_code, first.headers["etag"]) == (200, again.headers["etag"]), case.path
        await vault.take(*(one.heir for one in CASES))
        assert await heirs_in(vault) == {"potassium"}
        assert not await vault.custodian.find_numbered(PID, "ServiceRequest", ["urn:visit|c"])


async def test_an_edit_in_a_vault_removes_only_the_labels_whose_reason_it_removes(tmp_path: Path) -> None:
    async with vault_place(tmp_path, 4, sample=False) as vault:
        labelled = {"resourceType": "Bundle", "type": "collection", **HIV}
        labelled["entry"] = [{"resource": record("Observation/bundled", status="final", code={"text": "Sodium"})}]
        await vault.custodian.take_in(json.dumps(labelled).encode(), [ANN])
        misfiled = record("Observation/misfiled", encounter=to("Encounter/clinic"))
        numbered = record("Observation/numbered", identifier=[number("7")])
        await vault.take(record("Encounter/clinic", **HIV), misfiled, numbered | {"encounter": misfiled["encounter"]})
        chain, as_keeper = vault.hospital.ward.chain, {"Purpose-Of-Use": "HOPERAT"}
        everything = {"compartments": None, "labels": None, "actor_commits": (), "purposes": ("HOPERAT",)}
        assert not chain.grant(consent_id=b"a" * 16, pid=PID, **everything)
        chain.tick()
        for name, patch in (("bundled", AMEND), ("misfiled", [{"op": "remove", "path": "/encounter"}])):
            answer = await vault.ask("PATCH", f"Observation/{name}?patient=ann", patch, **as_keeper)
            assert answer.status_code == 200, answer.text
        unread = await vault.ask("PUT", "Observation?identifier=urn:visit|7", numbered, **as_keeper)
        assert unread.status_code == 200, unread.text
        assert await heirs_in(vault) == {"misfiled"}
