"""Records inherit labels from the charts that theirs is merged with, in both directions (docs/records.md)."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from p2pledger.custodian.ingest.label_settings import DEFAULTS, NEW_DEFAULTS
from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.custodian.ingest.relabelling import relabelled
from tests.support.health.world import PID
from tests.support.ledger.ledger import id16
from tests.unit.gateway.disclosure.test_care import admit
from tests.unit.gateway.disclosure.test_upstream_consents import to
from tests.unit.gateway.enrolling import hospital_in, link, person
from tests.unit.gateway.labels.test_belonging import diagnoses, number, record, shown
from tests.unit.gateway.labels.test_stays import icd
from tests.unit.gateway.operations.test_bulk_data import exported
from tests.unit.gateway.place import ASK_EVERY_TIME, DEFAULT_LEASES
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.vaults import VaultPlace, vault_place
from tests.unit.gateway.writes.test_feeds import program
from tests.unit.gateway.writes.test_overlay_write import send

pytestmark = pytest.mark.slow
Resource = dict[str, Any]
PIDS = {"ann": PID, "twin": id16("twin")}
_TYPES = "Observation,ServiceRequest,DocumentReference,Encounter"


def under(patient: str, name: str, **more: Any) -> Resource:
    return record(name, **more) | {"subject": to(f"Patient/{patient}"), "patient": to(f"Patient/{patient}")}


def sensitive(patient: str) -> Iterator[Resource]:
    """Yield the records that pass their labels on to `heirs`."""
    yield under(patient, "Encounter/clinic", identifier=[number("V")], **HIV)
    yield under(patient, "ServiceRequest/test", identifier=[number("O")], **HIV)
    yield under(patient, "DiagnosticReport/report", result=[to("Observation/listed")], **HIV)
    yield under(patient, "Observation/load", basedOn=[to("ServiceRequest/order")], **HIV)
    yield under(patient, "Condition/delirium", code=icd("F05.9"), encounter=to("Encounter/stay"))


def heirs(patient: str) -> Iterator[Resource]:
    """Yield records that are ordinary by themselves. Only the potassium and the reduced stay remain so."""
    yield under(patient, "Observation/by-id", encounter=to("Encounter/clinic"))
    yield under(patient, "Observation/by-number", encounter={"identifier": number("V")})
    yield under(patient, "Observation/ordered", basedOn=[{"identifier": number("O")}])
    yield under(patient, "Observation/listed")
    yield under(patient, "ServiceRequest/order")
    yield under(patient, "Encounter/stay", diagnosis=diagnoses("delirium"), **{"class": {"code": "IMP"}})
    yield under(patient, "DocumentReference/letter", context={"encounter": [to("Encounter/stay")]})
    yield under(patient, "Observation/potassium", encounter=to("Encounter/stay"))


@pytest.mark.parametrize(
    ("source", "heir", "way", "leases"),
    [("twin", "ann", "desk", DEFAULT_LEASES), ("ann", "twin", "link", ASK_EVERY_TIME)],
)
async def test_on_a_fhir_server(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, source: str, heir: str, way: str, leases: dict[str, float]
) -> None:
    (tmp_path / "gateway").mkdir(0o700)
    (tmp_path / "gateway" / DEFAULTS).write_bytes(NEW_DEFAULTS)
    async with hospital_in(tmp_path, monkeypatch, rules=4, leases=leases) as hospital:
        place = hospital.place
        for one in (person(heir), person(source, **HIV), *sensitive(source), *heirs(heir)):
            place.behind.put(one | {"meta": one.get("meta", {}) | {"versionId": "1"}})
        if way == "desk":
            await hospital.directory("merge", "Patient/ann", "Patient/twin")
        else:
            place.behind.put(person(heir, link=[link("replaced-by", source)]))
        assert shown(await place.get("Observation?_id=listed,ordered,potassium")) == {"potassium"}
        for name in ("Observation/listed", "Observation/by-number", "ServiceRequest/order", f"Patient/{heir}"):
            assert (await place.get(name)).status_code == 404, name
        for patient in PIDS:
            for kind, visible in (
                ("Observation", {"potassium"}),
                ("DocumentReference", set()),
                ("Encounter", {"stay"}),
            ):
                assert shown(await place.get(f"{kind}?patient={patient}")) == visible
        assert await exported(place, f"Patient/{heir}/$export?_type=Observation,ServiceRequest") == ["potassium"]
        without_order = under(heir, "Observation/ordered")
        assert (await send(place, "PUT", "Observation/ordered", without_order, **program(place))).is_success
        assert (await place.get("Observation/ordered")).status_code == 404


async def take(vault: VaultPlace, patient: str, *resources: Resource) -> None:
    data = {"resourceType": "Bundle", "type": "collection", "entry": [{"resource": one} for one in resources]}
    await vault.custodian.take_in(json.dumps(data).encode(), [(patient, PIDS[patient])])


@pytest.mark.parametrize(
    ("source", "heir", "order"),
    [
        ("twin", "ann", ("sensitive", "heirs", "merge")),
        ("ann", "twin", ("heirs", "merge", "sensitive")),
        ("twin", "ann", ("merge", "sensitive", "heirs")),
    ],
)
async def test_in_a_vault_whatever_comes_first(tmp_path: Path, source: str, heir: str, order: tuple[str, ...]) -> None:
    (tmp_path / DEFAULTS).write_bytes(NEW_DEFAULTS)
    async with vault_place(tmp_path, 4, sample=False) as vault:
        dispatcher, chain = vault.hospital.dispatcher, vault.hospital.ward.chain
        await admit(vault, tmp_path, "twin", [under("twin", f"Flag/{one}") for one in range(4)])
        for step in order:
            if step == "sensitive":
                await take(vault, source, person(source, **HIV), *sensitive(source))
            elif step == "heirs":
                await take(vault, heir, person(heir), *heirs(heir))
            else:
                await dispatcher.patients.decide(*PIDS.values(), is_merged=True)
                await dispatcher.merged_labels.relabel_waiting()
        chain.tick()
        for patient in PIDS:
            answer = await vault.ask("GET", f"Patient/{patient}/$everything?_type=Patient,{_TYPES}")
            assert shown(answer) == {"potassium", "stay"} and "delirium" not in answer.text
        store, narrow = vault.hospital.ward.vault, LabellingPolicy(is_narrow=True)
        merged = {PIDS[heir]: [PIDS[source]]}
        assert not [*relabelled(store, PIDS[heir], narrow, tells_reasons=True, also_less=True, merged=merged)]


async def test_in_a_vault_when_one_request_has_records_of_both(tmp_path: Path) -> None:
    async with vault_place(tmp_path, 4, sample=False) as vault:
        await admit(vault, tmp_path, "twin", [under("twin", f"Flag/{one}") for one in range(4)])
        await vault.hospital.dispatcher.patients.decide(*PIDS.values(), is_merged=True)
        stored, *others = heirs("ann")
        await take(vault, "ann", stored)
        also_sensitive = under("ann", "DiagnosticReport/own", result=[to("Observation/by-id")], **HIV)
        entries = [{"resource": one} for one in (*others, also_sensitive, *sensitive("twin"))]
        data = json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries})
        await vault.custodian.take_in(data.encode(), [*PIDS.items()])
        vault.hospital.ward.chain.tick()
        assert shown(await vault.ask("GET", f"Patient/ann/$everything?_type={_TYPES}")) == {"potassium"}
