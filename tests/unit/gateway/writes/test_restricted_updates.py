"""No update takes a record out of the patient's restriction, on a FHIR server or in a vault."""

import json
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any

import httpx2
import pytest

from p2pledger.custodian.ingest.context import ingest_context
from p2pledger.custodian.ingest.documents import DocumentMetadata, document, ingest_document
from p2pledger.custodian.ingest.heirs import HeirRelabeller
from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.custodian.ingest.pipeline import IngestRun
from p2pledger.custodian.ingest.seal import IngestContext
from p2pledger.custodian.ingest.split_by_patient import Charts
from p2pledger.custodian.patients.enrolment_sender import EnrolmentSender
from p2pledger.custodian.patients.reviews import Review
from p2pledger.gateway.upstream.notices import IN_DOUBT
from p2pledger.health.consent.restrictions import ChartPart, Restrict
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.version_history import last_versions
from p2pledger.wallet.keyring import Patient
from tests.support.client.readers import CUSTODIAN, PATIENT_BOX
from tests.support.consents import data, deny, permit
from tests.support.health.world import DAY_MS, PID
from tests.unit.gateway.disclosure.test_care import admit
from tests.unit.gateway.disclosure.test_upstream_consents import grant, to
from tests.unit.gateway.labels.test_belonging import OLD, TODAY, record, restrict, restrict_part, shown
from tests.unit.gateway.labels.test_merged_labels import PIDS
from tests.unit.gateway.place import Place, place_in
from tests.unit.gateway.vaults import VaultPlace, vault_place
from tests.unit.gateway.writes.test_feeds import program
from tests.unit.gateway.writes.test_overlay_write import FIRST, send
from tests.unit.gateway.writes.test_refiled_visits import OF_THE_DUPLICATE, visit
from tests.unit.gateway.writes.test_vault_admissions import no_quorum

pytestmark = pytest.mark.slow
Ask = Callable[..., Awaitable[httpx2.Response]]
_HIDDEN: dict[str, Any] = {"encounter": OLD, "performer": [to("Practitioner/klein")], "effectiveDateTime": "2019-03-04"}
_CATEGORY = {"system": "http://terminology.hl7.org/CodeSystem/observation-category", "code": "social-history"}
_SOCIAL = [{"coding": [_CATEGORY]}]
_HIDDEN |= {"category": _SOCIAL}
_OPEN = {"encounter": to("Encounter/other"), "performer": [to("Practitioner/roth")], "effectiveDateTime": "2022-01-02"}
_CORRECT = {"encounter": TODAY, "effectiveDateTime": "2024-05-06"}
_ANN = Patient(PID, PATIENT_BOX.public)
_CHART = [
    *(record(f"Encounter/{one}") for one in ("old", "other", "today")),
    record("Observation/put", **_HIDDEN, hasMember=[to("Observation/part")]),
    record("Observation/part", performer=_HIDDEN["performer"], effectiveDateTime="2019-03-04", category=_SOCIAL),
    record("Observation/patched", **_HIDDEN),
    record("Observation/open", **_OPEN),
]
_EXCLUSIONS = {
    "Encounter/old": data("related", "Encounter/old"),
    "Practitioner/klein": data("authoredby", "Practitioner/klein"),
    "2019": {"dataPeriod": {"start": "2019-01-01", "end": "2019-12-31"}},
    "social-history": {},
}


def _restrict(place: VaultPlace, excluded: str) -> None:
    if "/" in excluded:
        restrict(place, excluded)
    elif excluded == "2019":
        restrict_part(place, ChartPart(months=(201901, 201912)))
    else:
        restrict_part(place, ChartPart(classes=(CUSTODIAN.handle(PID, "class", excluded),)))


async def _check(write: Ask, read: Ask, excluded: str) -> None:
    changes: dict[str, Any] = _OPEN | _CORRECT
    patch = [{"op": "replace", "path": f"/{name}", "value": value} for name, value in changes.items()]
    for status in ("final", "amended"):  # The second update must not drop what the first has kept.
        for name in ("Observation/put", "Observation/open"):
            assert (await write("PUT", name, record(name, status=status, **_CORRECT))).status_code == 200
        first, again = [await write("PATCH", "Observation/patched?patient=ann", patch) for _ in range(2)]
        assert (first.status_code, first.headers["etag"]) == (200, again.headers["etag"])
        answer = await read("Observation?patient=ann")
        assert shown(answer) == {"open"} and "urn:p2pledger:corrected" not in answer.text
        assert (IN_DOUBT in answer.text) == ("/" in excluded)


@pytest.fixture
async def place(tmp_path: Path) -> AsyncIterator[Place]:
    async with place_in(tmp_path, rules=4) as made:
        yield made


@pytest.mark.parametrize("excluded", _EXCLUSIONS)
async def test_on_a_fhir_server(place: Place, excluded: str) -> None:
    place.patient("ann", *(one | FIRST for one in _CHART))
    place.behind.put({"resourceType": "Practitioner", "id": "klein"})
    if _EXCLUSIONS[excluded]:
        await grant(place, permit(deny(**_EXCLUSIONS[excluded])))
    else:
        classes = await place.running.directory.custodian.handles(place.people["ann"].did, [("class", excluded)])
        place.consent("ann")
        ann, now_ms = place.people["ann"], place.chain.now_ms
        terms = Restrict(b"r" * 16, ann.did, "patient", now_ms, now_ms + DAY_MS, parts=(ChartPart(classes=classes),))
        assert place.chain.submit(ann.signing, terms) == Code.OK
        place.chain.tick()
    await _check(partial(send, place, **program(place)), place.get, excluded)


@pytest.mark.parametrize("excluded", _EXCLUSIONS)
async def test_in_a_vault(tmp_path: Path, excluded: str) -> None:
    async with vault_place(tmp_path, 4, sample=False) as place:
        place.hospital.staff("dr-weber,physician,,", "feed,clerk,,")
        await place.take(*_CHART)
        _restrict(place, excluded)
        await _check(partial(place.ask, who="feed", scope="system/*.cu"), partial(place.ask, "GET"), excluded)


@pytest.mark.parametrize("way", ["update", "ingest"])
@pytest.mark.parametrize("merge", ["on the chain", "unconfirmed", "under review"])
async def test_a_hidden_period_also_holds_for_a_merged_chart_in_a_vault(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, way: str, merge: str
) -> None:
    async with vault_place(tmp_path, 4, sample=False) as place:
        place.hospital.staff("dr-weber,physician,,", "feed,clerk,,")
        await place.take(record("Flag/first"))
        results = [record(f"Observation/{x}", effectiveDateTime=f"{x}-03-04") for x in range(2019, 2023)]
        results = [one | {"subject": to("Patient/twin")} for one in results]
        await admit(place, tmp_path, "twin", results)
        registry = place.hospital.dispatcher.patients
        if merge != "on the chain":
            monkeypatch.setattr(EnrolmentSender, "send_merges_of", no_quorum)
        if merge == "under review":
            review = Review(Bytes16(PIDS["twin"]), Bytes16(PID), "earlier number")
            await registry.change(lambda patients: patients.reviews.add(review, inherits=True))
        else:
            await registry.decide(*PIDS.values(), is_merged=True)
        _restrict(place, "2019")
        assert shown(await place.ask("GET", "Observation?patient=twin")) == {"2020", "2021", "2022"}
        for one in (one | {"effectiveDateTime": "2024-05-06"} for one in results):
            if way == "ingest":
                await place.custodian.take_in(json.dumps(one).encode(), [("twin", PIDS["twin"])])
            else:
                answer = await place.ask("PUT", f"Observation/{one['id']}", one, who="feed", scope="system/*.cu")
                assert answer.status_code == 200
        answer = await place.ask("GET", "Observation?patient=twin")
        assert shown(answer) == {"2020", "2021", "2022"} and "2024-05-06" in answer.text


_ON_A_WARD = [
    *_CHART,
    record("Encounter/ward", partOf=OLD),
    record("Observation/on-ward", encounter=to("Encounter/ward")),
    record("ServiceRequest/order", encounter=OLD),
    record("Observation/ordered", basedOn=[to("ServiceRequest/order")]),
    record("Observation/unclear", encounter={"display": "Ward 7"}),
    record("MedicationRequest/hidden", encounter=OLD),
    record("MedicationRequest/renewal", encounter=TODAY),
    record("MedicationAdministration/dose", request=to("MedicationRequest/hidden")),
    record("MedicationDispense/pack", authorizingPrescription=[to("MedicationRequest/hidden")]),
]


async def _check_two_steps(write: Ask, read: Ask) -> None:
    """An update resolves ordinary doubt, but not the doubt that correcting its ward, order or panel has left."""
    assert (await write("PUT", "Encounter/ward", record("Encounter/ward", partOf=TODAY))).status_code == 200
    results = [f"Observation/{one}" for one in ("on-ward", "ordered", "put", "part", "unclear")]
    for name in ("ServiceRequest/order", *results):
        assert (await write("PUT", name, record(name, encounter=TODAY))).status_code == 200
    assert shown(await read("Observation?patient=ann")) == {"open", "unclear"}
    moved = {
        "MedicationAdministration/dose": {"request": to("MedicationRequest/renewal")},
        "MedicationDispense/pack": {},
    }
    for name, links in moved.items():
        assert (await write("PUT", name, record(name, **links))).status_code == 200
        assert not shown(await read(f"{name.partition('/')[0]}?patient=ann"))


@pytest.mark.smoke
async def test_in_two_steps_on_a_fhir_server(place: Place) -> None:
    place.patient("ann", *(one | FIRST for one in _ON_A_WARD))
    await grant(place, permit(deny(**_EXCLUSIONS["Encounter/old"])))
    await _check_two_steps(partial(send, place, **program(place)), place.get)


async def test_in_two_steps_in_a_vault(tmp_path: Path) -> None:
    async with vault_place(tmp_path, 4, sample=False) as place:
        place.hospital.staff("dr-weber,physician,,", "feed,clerk,,")
        await place.take(*_ON_A_WARD)
        _restrict(place, "Encounter/old")
        await _check_two_steps(partial(place.ask, who="feed", scope="system/*.cu"), partial(place.ask, "GET"))


async def _context(place: VaultPlace) -> IngestContext:
    ward = place.hospital.ward
    ward.chain.tick()
    return await ingest_context(place.hospital.ledger, ward.vault, CUSTODIAN, LabellingPolicy(), [_ANN], ward.capsules)


@pytest.mark.parametrize("excluded", _EXCLUSIONS)
async def test_by_an_ingest(tmp_path: Path, excluded: str) -> None:
    async with vault_place(tmp_path, 4, sample=False) as place:
        await place.take(*_CHART)
        _restrict(place, excluded)
        vault, value = place.hospital.ward.vault, {"valueQuantity": {"value": 6.9}}
        await place.take(record("Observation/patched", **_CORRECT))
        lines = [json.dumps(record(f"Observation/{one}", **_CORRECT, **value)).encode() for one in ("put", "open")]
        for export, revised in ((lines, 2), (lines[::-1], 0)):
            (charts := Charts()).read_data(b"\n".join(export), "export")
            run = IngestRun(charts, await _context(place), vault)
            await run.take(place.hospital.ledger, {"ann": _ANN})
            assert (run.revised, run.kept_restricted) == (revised, 1)
        answer = await place.ask("GET", "Observation?patient=ann")
        assert shown(answer) == {"open"} and (IN_DOUBT in answer.text) == ("/" in excluded)
        assert lines[1] in (vault.open_entry(*one) for one in last_versions(vault.chart(PID)))


async def test_an_ingest_keeps_the_label_of_a_duplicates_visit_that_is_filed_again(tmp_path: Path) -> None:
    async with vault_place(tmp_path, 4, sample=False) as place:
        await place.take(record("Flag/first"))
        await admit(place, tmp_path, "twin", OF_THE_DUPLICATE)
        await place.hospital.dispatcher.patients.decide(*PIDS.values(), is_merged=True)
        visits = [visit(one) | {"id": f"new-{one}"} for one in ("labelled", "ordinary")]
        (charts := Charts()).read_data("\n".join(map(json.dumps, visits)).encode(), "export")
        run = IngestRun(charts, await _context(place), place.hospital.ward.vault)
        await run.take(place.hospital.ledger, {"ann": _ANN})
        answers = [await place.ask("GET", f"Encounter/{one['id']}?patient=ann") for one in visits]
        assert [one.status_code for one in answers] == [404, 200]


@pytest.mark.parametrize("excluded", ["Encounter/old", "Practitioner/klein", "2019"])
async def test_by_a_new_version_of_a_file(tmp_path: Path, excluded: str) -> None:
    async with vault_place(tmp_path, 4, sample=False) as place:

        async def file(text: bytes, stated: DocumentMetadata) -> set[str]:
            heirs = HeirRelabeller(place.hospital.ward.vault, await _context(place))
            await ingest_document(place.hospital.ledger, document(text, "application/pdf", stated), _ANN, heirs)
            return shown(await place.ask("GET", "DocumentReference?patient=ann"))

        await place.take(*_CHART)
        assert await file(b"first", DocumentMetadata("2019-03-04", ["N"], ["Practitioner/klein"], "old", "letter"))
        _restrict(place, excluded)
        for text in (b"second", b"third"):
            assert not await file(text, DocumentMetadata("2024-05-06", ["N"], identifier="letter"))
