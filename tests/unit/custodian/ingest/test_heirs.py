"""A record's labels do not depend on the order in which a chart arrives in a vault."""

from itertools import permutations
from pathlib import Path
from types import SimpleNamespace

import pytest

from p2pledger.custodian.ingest import commit
from p2pledger.custodian.ingest.chart_labels import ChartLabeller
from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.custodian.ingest.relabelling import reinherited, relabelled
from p2pledger.custodian.ingest.seal import Capsules
from p2pledger.health import state_keys
from p2pledger.primitives.errors import Unavailable
from p2pledger.records.vault import Vault
from p2pledger.records.version_history import last_versions
from tests.support.health.world import PID
from tests.unit.custodian.ingest.test_reingest import CUSTODIAN, House

pytestmark = pytest.mark.slow
ICD, STAY = "http://hl7.org/fhir/sid/icd-10", {"reference": "Encounter/stay"}
PSY = {"security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "PSY"}]}


def record(kind: str, name: str, **fields: object) -> dict:
    return {"resourceType": kind, "id": name, "subject": {"reference": "Patient/anna"}, **fields}


def coded(system: str, code: str) -> dict:
    return {"coding": [{"system": system, "code": code}]}


RESULT = record("Observation", "result")
REPORT = record("DiagnosticReport", "report", meta=PSY, result=[{"reference": "Observation/result"}])
VISIT, BILL = record("Encounter", "stay"), record("Claim", "bill", item=[{"encounter": [STAY]}])
DELIRIUM = record("Condition", "delirium", code=coded(ICD, "F05"), encounter=STAY)
WARFARIN = record(
    "MedicationRequest",
    "warfarin",
    medicationCodeableConcept=coded("http://www.whocc.no/atc", "B01AA03"),
    encounter=STAY,
)


@pytest.fixture
def house(tmp_path: Path) -> House:
    return House(tmp_path)


def hidden(house: House) -> set[str]:
    """Return the ids of the records that are sensitive in their latest version on the chain."""
    committed = (one for one in house.vault.chart(PID) if house.chain.state.get(state_keys.batch(one.batch_id)))
    return {entry.resource_id for _, entry in last_versions(committed) if entry.labels != ("N",)}


@pytest.mark.parametrize("order", [*permutations((RESULT, REPORT)), *permutations((VISIT, BILL, DELIRIUM))])
async def test_every_order_of_arrival_hides_the_same(house: House, order: tuple[dict, ...]) -> None:
    await house.take(WARFARIN)
    for one in order:
        await house.take(one)
    assert hidden(house) == {one["id"] for one in order}


async def test_a_visits_own_label_reaches_ordinary_care_in_either_order(house: House) -> None:
    await house.take(WARFARIN)
    taking = await house.take(VISIT | {"meta": PSY})
    await house.take(RESULT | {"encounter": STAY})
    assert (hidden(house), taking.heirs.renewed) == ({"stay", "warfarin", "result"}, 1)


async def test_the_wide_rule_holds_for_earlier_records_too(house: House) -> None:
    await house.take(WARFARIN, VISIT)
    await house.take(DELIRIUM, judges=LabellingPolicy(is_wide=True))
    assert hidden(house) == {"stay", "delirium", "warfarin"}


async def test_a_bundles_label_is_passed_on_and_a_corrected_diagnosis_is_not(house: House) -> None:
    await house.take(VISIT, DELIRIUM)
    await house.take(DELIRIUM | {"code": coded(ICD, "I10")})
    await house.take(WARFARIN, record("Observation", "other", meta=PSY))
    await house.take(record("Encounter", "clinic"), bundle={"meta": PSY})
    await house.take(RESULT | {"encounter": {"reference": "Encounter/clinic"}})
    assert hidden(house) - {"delirium"} == {"stay", "other", "clinic", "result"}


async def test_a_corrected_record_keeps_what_it_has_inherited_until_it_is_relabelled(house: House) -> None:
    bundled, clinic = record("Observation", "bundled"), record("Encounter", "clinic")
    await house.take(RESULT, REPORT)
    await house.take(bundled, clinic, bundle={"meta": PSY})
    for status in ("amended", "corrected"):
        await house.take(REPORT | {"result": [], "status": status})
        await house.take(*(one | {"status": status} for one in (RESULT, bundled, clinic)))
        assert hidden(house) == {"report", "result", "bundled", "clinic"}
    less = relabelled(house.vault, PID, LabellingPolicy(), tells_reasons=True, also_less=True)
    assert {one.entry.resource_id for one in less} == {"result", "bundled", "clinic"}


@pytest.mark.parametrize(("commits", "meanwhile"), [(0, set()), (1, {"result"})])
async def test_an_interruption_never_leaves_a_report_without_its_heirs(
    house: House, monkeypatch: pytest.MonkeyPatch, commits: int, meanwhile: set[str]
) -> None:
    await house.take(RESULT)
    honest, calls = commit.commit_kept, iter(range(9))

    async def interrupted(*arguments: object) -> object:
        if next(calls) == commits:
            raise Unavailable("interrupted")
        return await honest(*arguments)

    monkeypatch.setattr(commit, "commit_kept", interrupted)
    with pytest.RaisesGroup(Unavailable, flatten_subgroups=True, allow_unwrapped=True):
        await house.take(REPORT)
    assert hidden(house) == meanwhile
    await house.take(REPORT)
    assert hidden(house) == {"result", "report"}


async def test_without_record_versions_an_heir_is_withheld(tmp_path: Path) -> None:
    capsules = Capsules(SimpleNamespace(wrap=lambda key, *_: key), 1, bytes(32))
    house = House(tmp_path, rules=1, capsules=capsules)
    house.vault = Vault(house.vault.store, CUSTODIAN.box, withheld=tmp_path / "withheld")
    ((first, _),) = (await house.take(RESULT)).committed
    taking = await house.take(REPORT)
    assert (house.vault.withheld(), taking.heirs.withheld) == ({f"{first.batch_id.hex()}/0"}, 1)


async def test_a_lost_record_is_reported_and_stops_no_ingest(house: House) -> None:
    await house.take(RESULT, VISIT)
    (manifest,) = house.vault.chart(PID)
    house.vault.store.delete(manifest.entries[0].object)
    taking = await house.take(DELIRIUM)
    assert (taking.heirs.unreadable, hidden(house)) == ({manifest.ref(0)}, {"stay", "delirium"})


async def test_an_ordinary_record_opens_only_the_sensitive_ones(house: House, monkeypatch: pytest.MonkeyPatch) -> None:
    await house.take(RESULT, REPORT, VISIT, WARFARIN)
    opened, labeller = [], ChartLabeller(house.vault, LabellingPolicy())
    honest = house.vault.open_entry
    monkeypatch.setattr(house.vault, "open_entry", lambda *one: opened.append(one[1].resource_id) or honest(*one))
    for _ in range(2):
        labeller.arrival(PID, [], ())
    assert sorted(opened) == ["report", "result"]


async def test_only_labels_that_were_inherited_go_with_the_wide_rule(house: House) -> None:
    await house.take(VISIT, DELIRIUM, WARFARIN, judges=LabellingPolicy(is_wide=True))
    assert not [*reinherited(house.vault, PID, LabellingPolicy(is_wide=True), tells_reasons=True)]
    await house.take(WARFARIN | {"id": "marked"}, RESULT, bundle={"meta": PSY})
    narrow = reinherited(house.vault, PID, LabellingPolicy(), tells_reasons=True)
    assert {one.entry.resource_id: one.labels for one in narrow} == {"warfarin": ("N",)}
    every = relabelled(house.vault, PID, LabellingPolicy(), tells_reasons=True, also_less=True)
    assert {one.entry.resource_id for one in every} == {"warfarin", "marked", "result"}
