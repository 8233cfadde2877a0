"""What one patient hides reaches into another chart only where that has her records (docs/consents.md)."""

from functools import partial
from pathlib import Path
from unittest.mock import patch

import pytest

from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.reads.access_preview import AccessPreview
from p2pledger.gateway.upstream.notices import IN_DOUBT
from p2pledger.health.fhir.sensitivity import coding_of
from p2pledger.primitives.errors import InvalidInput, Unavailable
from tests.unit.custodian.reads.test_chart_wholes import by_ingest
from tests.unit.gateway.disclosure.test_care import admit
from tests.unit.gateway.disclosure.test_upstream_consents import to
from tests.unit.gateway.enrolling import hospital_in, person
from tests.unit.gateway.labels.test_belonging import number, restrict, restrict_upstream, shown
from tests.unit.gateway.labels.test_merged_labels import PIDS, take, under
from tests.unit.gateway.labels.test_stay_copies import erase
from tests.unit.gateway.place import ASK_EVERY_TIME, DEFAULT_LEASES, Place
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.vaults import vault_place
from tests.unit.gateway.writes.test_feeds import program
from tests.unit.gateway.writes.test_overlay_write import FIRST, send

pytestmark = pytest.mark.slow
VISIT = to("Encounter/visit")
ACCOUNT = number("A") | {"type": {"coding": [{"code": "AN"}]}}
OF_ANN = [
    under("ann", "Encounter/visit", identifier=[number("V"), ACCOUNT]),
    under("ann", "DiagnosticReport/report", encounter=VISIT, result=[to("Observation/listed")]),
    under("ann", "Encounter/clinic", **HIV),
]
TIED = [
    under("twin", "Observation/by-id", encounter=VISIT),
    under("twin", "Observation/by-number", encounter={"identifier": number("V")}),
    under("twin", "Observation/listed"),
    under("twin", "Encounter/refiled", identifier=[number("V")]),
    under("twin", "Observation/of-refiled", encounter=to("Encounter/refiled")),
]
OWN = [
    under("twin", "Encounter/own", identifier=[number("W"), ACCOUNT]),
    under("twin", "Observation/pulse", encounter=to("Encounter/own")),
    under("twin", "Observation/unclear", encounter={"display": "Ward 7"}),
    under("twin", "AllergyIntolerance/nuts"),
]
_PANEL = under("twin", "Observation/listed", hasMember=[to("Observation/member")])
_MEMBER = under("twin", "Observation/member")
_OWN_IDS, _CHART = {one["id"] for one in OWN}, "Patient/twin/$everything?_count=100"


@pytest.mark.parametrize("leases", [DEFAULT_LEASES, ASK_EVERY_TIME])
async def test_after_a_separation_on_a_fhir_server(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, leases: dict[str, float]
) -> None:
    async with hospital_in(tmp_path, monkeypatch, rules=4, leases=leases) as hospital:
        place = hospital.place
        place.enrol("ann")
        labelled = under("twin", "Observation/labelled", encounter=to("Encounter/clinic"))
        patients = person("ann", birthDate="1950-02-02", **HIV), person("twin", birthDate="2001-09-09")
        for one in (*patients, *OF_ANN, *TIED, *OWN, labelled):
            place.behind.put(one)
        await hospital.directory("merge", "Patient/ann", "Patient/twin")
        restrict_upstream(place, "ann", "encounter", "Encounter/visit")
        await hospital.directory("separate", "Patient/ann", "Patient/twin")
        answer = await place.get(_CHART)
        assert shown(answer) == {"twin", *_OWN_IDS} and IN_DOUBT in answer.text
        assert IN_DOUBT not in (await place.get("AllergyIntolerance?patient=twin")).text
        assert (await place.get("Observation/by-number")).status_code == 404
        assert (await place.get("Observation/of-refiled")).status_code == 404
        assert "by-id" in shown(await hospital.in_emergency("Observation?patient=twin"))
        for one in OF_ANN[:2]:  # The record system has moved them.
            place.behind.put(one | {"subject": to("Patient/twin"), "patient": to("Patient/twin")})
        assert shown(await place.get(_CHART)) == {"twin", *_OWN_IDS}
        with patch.object(type(place.running.directory.copy), "view", return_value=None):
            assert shown(await place.get(_CHART)) == {"twin", *_OWN_IDS}


async def test_after_a_separation_in_a_vault(tmp_path: Path) -> None:
    async with vault_place(tmp_path, 4, sample=False) as vault:
        await admit(vault, tmp_path, "twin", OWN)
        await take(vault, "ann", *OF_ANN, under("ann", "Observation/pulse", encounter=VISIT))  # From another server.
        await vault.hospital.dispatcher.patients.decide(*PIDS.values(), is_merged=True)
        await take(vault, "twin", *TIED)
        await vault.hospital.dispatcher.patients.decide(*PIDS.values(), is_merged=False)
        vault.hospital.ward.chain.tick()
        assert shown(await vault.ask("GET", _CHART)) == {*_OWN_IDS, *(one["id"] for one in TIED)}
        restrict(vault, "Encounter/visit")
        answer = await vault.ask("GET", _CHART)
        assert shown(answer) == _OWN_IDS and IN_DOUBT in answer.text
        await take(vault, "twin", under("twin", "Encounter/visit", identifier=[number("V")]))
        assert shown(await vault.ask("GET", _CHART)) == _OWN_IDS
        with patch.object(AccessPreview, "allowed", AccessPreview._search):  # As a reader with an index file.
            await take(vault, "twin", under("twin", "Flag/new", encounter=VISIT))
            assert (await vault.ask("GET", "Flag?patient=twin")).status_code == 403


@pytest.mark.parametrize(
    ("born", "visible"), [("2026-09-01", {"own", "bilirubin", "apgar", "letter"}), ("1990-01-01", set())]
)
async def test_a_mothers_label_hides_only_what_tells_of_her_stay_but_a_duplicates_hides_all(
    place: Place, born: str, visible: set[str]
) -> None:
    birth, own = to("Encounter/birth"), to("Encounter/own")
    place.patient("baby")
    place.consent("baby")
    for one in (
        person("ann", birthDate="1990-01-01"),
        person("baby", birthDate=born),
        under("ann", "Encounter/birth", meta={"security": [coding_of("R")]}),
        under("baby", "Encounter/own", partOf=birth),
        under("baby", "Observation/bilirubin", encounter=own),
        under("baby", "Observation/apgar", encounter=birth),
        under("baby", "DocumentReference/letter", context={"encounter": [own]}),
        under("baby", "DocumentReference/delivery", context={"encounter": [birth]}),
    ):
        place.behind.put(one)
    assert shown(await place.get("Patient/baby/$everything")) == {"baby", *visible}


async def _check_updates(write, read) -> None:
    """An update cannot drop a link, but it can file a record under the patient's own visit."""
    vague = under("twin", "Observation/by-id", encounter={"display": "Ward 7"})
    assert (await write("PUT", "Observation/by-id", vague)).status_code == 200
    assert shown(await read("Observation?patient=twin")) == {"pulse", "unclear"}
    corrected = under("twin", "Observation/by-id", encounter=to("Encounter/own"))
    for one in (under("twin", "Observation/listed", status="amended"), corrected):
        assert (await write("PUT", f"Observation/{one['id']}", one)).status_code == 200
    assert shown(await read("Observation?patient=twin")) == {"pulse", "unclear", "by-id"}
    moved = under("ann", "DiagnosticReport/report", encounter={"display": "Ward 7"})  # Its parts stay hidden too.
    assert (await write("PUT", "DiagnosticReport/report", moved)).status_code == 200
    assert shown(await read("Observation?patient=twin")) == {"pulse", "unclear", "by-id"}


async def test_an_update_on_a_fhir_server_uncovers_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with hospital_in(tmp_path, monkeypatch, rules=4) as hospital:
        place = hospital.place
        place.enrol("ann")
        patients = person("ann", birthDate="1950-02-02"), person("twin", birthDate="2001-09-09")
        for one in (*patients, *OF_ANN, TIED[0], _PANEL, _MEMBER, *OWN):
            place.behind.put(one | FIRST)
        await hospital.directory("merge", "Patient/ann", "Patient/twin")
        restrict_upstream(place, "ann", "encounter", "Encounter/visit")
        await hospital.directory("separate", "Patient/ann", "Patient/twin")
        await _check_updates(partial(send, place, **program(place)), place.get)


@pytest.mark.parametrize(("hides", "status"), [(False, 200), (True, 503)])
async def test_an_update_needs_the_vault_service_only_if_a_former_duplicate_hides_something(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, hides: bool, status: int
) -> None:
    async with hospital_in(tmp_path, monkeypatch, rules=4) as hospital:
        place, directory = hospital.place, hospital.place.running.directory
        place.enrol("ann")
        patients = person("ann", birthDate="1950-02-02"), person("twin", birthDate="2001-09-09")
        for one in (*patients, *OF_ANN, TIED[0], *OWN):
            place.behind.put(one | FIRST)
        await hospital.directory("merge", "Patient/ann", "Patient/twin")
        if hides:
            restrict_upstream(place, "ann", "encounter", "Encounter/visit")
        await hospital.directory("separate", "Patient/ann", "Patient/twin")
        await directory.chart(await directory.pid("twin"))  # The gateway knows her, but not her former duplicate.
        corrected = under("twin", "Observation/by-id", encounter=to("Encounter/own"))
        with (
            patch.object(CustodianClient, "chart_names", side_effect=Unavailable("down")),
            patch.object(CustodianClient, "identifier", side_effect=Unavailable("down")),
        ):
            assert (await send(place, "PUT", "Observation/by-id", corrected, **program(place))).status_code == status


async def test_an_update_or_erasure_in_a_vault_uncovers_nothing(tmp_path: Path) -> None:
    async with vault_place(tmp_path, 4, sample=False) as vault:
        vault.hospital.staff("dr-weber,physician,,", "feed,clerk,,")
        await admit(vault, tmp_path, "twin", OWN)
        await take(vault, "ann", *OF_ANN)
        await vault.hospital.dispatcher.patients.decide(*PIDS.values(), is_merged=True)
        await take(vault, "twin", TIED[0], _PANEL, _MEMBER)
        await vault.hospital.dispatcher.patients.decide(*PIDS.values(), is_merged=False)
        vault.hospital.ward.chain.tick()
        restrict(vault, "Encounter/visit")
        for name, holder in (("report", "ann"), ("listed", "twin")):
            with pytest.raises(InvalidInput, match="were once merged"):
                await erase(vault, tmp_path, name, pid=PIDS[holder])
        without_visit = under("twin", "Observation/by-id", status="amended")
        await by_ingest(vault, without_visit, "twin", PIDS["twin"])
        assert shown(await vault.ask("GET", "Observation?patient=twin")) == {"pulse", "unclear"}
        await _check_updates(partial(vault.ask, who="feed", scope="system/*.cu"), partial(vault.ask, "GET"))
        await erase(vault, tmp_path, "clinic")
        await erase(vault, tmp_path, "visit")
        assert shown(await vault.ask("GET", "Observation?patient=twin")) == {"pulse", "unclear", "by-id"}
