"""After a restore, a vault's merged chart says that it lacks its other half, and her number brings that half back."""

import json
import shutil
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import create_autospec

import pytest

from p2pledger.custodian.backup.restore_comparison import Comparison
from p2pledger.custodian.naming.record import Naming, Service
from p2pledger.custodian.patients.details import PatientRecord
from p2pledger.custodian.patients.enrolment_hold import HoldRows, missing_patients
from p2pledger.custodian.patients.index import MISSING
from p2pledger.gateway.search.paging import WHOLE
from p2pledger.gateway.sources.merged_source import ChartSearch, ChartSource
from p2pledger.health.consent.contracts import ConsentRevoke
from p2pledger.health.enrolment.merges import PatientMerge
from p2pledger.node.home.backup_mark import BackupMark, mark_as_copy
from p2pledger.primitives.errors import Code
from p2pledger.records.wire.naming_wire import SignIn
from tests.support.health.world import PATIENT, PID
from tests.support.ledger.ledger import id16
from tests.unit.gateway.disclosure.test_vault_break_glass import BTG
from tests.unit.gateway.sources.test_vault_empty_charts import shown
from tests.unit.gateway.vaults import SYSTEM, finding, vault_place

pytestmark = pytest.mark.slow
FEED = {"who": "feed", "scope": "system/*.cu"}
OF_TWIN = {"subject": {"reference": "Patient/twin"}}


async def add_twin(place):
    """Admit a duplicate, give her a record, and merge her with Ann."""
    registry = place.hospital.dispatcher.patients
    twin = await registry.admit(PatientRecord([(SYSTEM, "twin")]))
    await registry.sender.send_all()
    await place.custodian.take_in(json.dumps(finding("height", **OF_TWIN)).encode(), [("twin", twin)])
    await place.hospital.ledger.submit(PatientMerge(PID, twin))
    return twin


async def test_the_glass_opens_a_lost_patients_chart_or_says_that_it_cannot_be_found_yet(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        chain, tables = place.hospital.ward.chain, place.hospital.dispatcher.staff.tables
        place.hospital.staff("dr-weber,physician,,er")
        place.claims = {"amr": ["otp"], "auth_time": chain.now_ms // 1000}
        paths = ["Observation?patient=new", "Observation?patient.identifier=urn:mrn|7", "Patient/new/$everything"]
        paths += ["Patient/new/$summary", "Patient/new", "Patient?identifier=urn:mrn|7"]

        async def answers(**headers):
            return [await place.ask("GET", path, **headers) for path in paths]

        strangers = [one.status_code for one in await answers(**BTG)]
        ordinary = [one.status_code for one in await answers()]
        assert {*strangers, *ordinary} == {403, 404}
        with tables.transaction() as rows:
            Naming.load(rows).with_service(Service("gateway", SignIn("", ""), "", vault_system=SYSTEM)).store(rows)
        shutil.copy(tmp_path / "office.db", copy := tmp_path / "copy.db")
        mark_as_copy(copy, BackupMark(chain.height, chain.now_ms))
        registry = place.hospital.dispatcher.patients
        twin = await registry.admit(PatientRecord([(SYSTEM, "twin")]))
        await registry.admit(PatientRecord([("urn:mrn", "7")]))  # No id that a request names leads to her pid.
        await registry.sender.send_all()
        await place.custodian.take_in(json.dumps(finding("height", **OF_TWIN)).encode(), [("twin", twin)])
        copy.replace(tmp_path / "office.db")
        Comparison(tables, id16("Berg"), chain.chain, chain.state).run(BackupMark(chain.height, chain.now_ms))

        assert "height" in (await place.ask("GET", "Observation?patient=twin", **BTG)).text
        for path, answer in zip(paths, await answers(**BTG), strict=True):
            assert answer.status_code == 503 and "not be found yet" in answer.text, (path, answer.text)
        assert [one.status_code for one in await answers()] == ordinary
        with tables.transaction() as rows:
            HoldRows(rows).dismiss([pid for pid, _ in rows.all(MISSING)], "clerk")
        assert [one.status_code for one in await answers(**BTG)] == strangers


async def test_a_merged_chart_warns_until_a_feed_names_its_lost_half(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        chain, tables = place.hospital.ward.chain, place.hospital.dispatcher.staff.tables
        place.hospital.staff("dr-weber,physician,,er", "feed,clerk,,")
        place.claims = {"amr": ["otp"], "auth_time": chain.now_ms // 1000}
        await place.take(finding("weight"))
        assert await shown(place, **BTG) == (["weight"], [])
        with tables.transaction() as rows:
            Naming.load(rows).with_service(Service("gateway", SignIn("", ""), "", vault_system=SYSTEM)).store(rows)
        shutil.copy(tmp_path / "office.db", copy := tmp_path / "copy.db")
        mark_as_copy(copy, BackupMark(chain.height, chain.now_ms))
        twin = await add_twin(place)
        copy.replace(tmp_path / "office.db")

        assert (await place.ask("POST", "Observation", finding("new", **OF_TWIN), **FEED)).status_code == 503
        Comparison(tables, id16("Berg"), chain.chain, chain.state).run(BackupMark(chain.height, chain.now_ms))
        assert twin in {one.pid for one in missing_patients(tables)}
        found, warnings = await shown(place, **BTG)
        assert found == ["weight"] and any("merged chart may be missing" in one for one in warnings)
        count = await place.ask("GET", "Observation?patient=ann&_summary=count", **BTG)
        assert count.status_code == 503 and "merged chart may be missing" in count.text
        assert "merged chart" not in str(await shown(place)), "no consent opens the other half to this reader"

        stranger = finding("new", subject={"reference": "Patient/stranger"})
        assert (await place.ask("POST", "Observation", stranger, **FEED)).status_code == 403
        assert (await place.ask("POST", "Observation", finding("new", **OF_TWIN), **FEED)).status_code == 201
        found, warnings = await shown(place, **BTG)
        assert len(found) == 3 and "merged chart" not in str(warnings)
        assert twin not in {one.pid for one in missing_patients(tables)}


@pytest.mark.parametrize("is_foreign", [False, True], ids=["beside our server", "another member's"])
async def test_a_chart_whose_records_are_all_its_duplicates_is_not_empty(tmp_path, is_foreign):
    async def is_same_person(*_):
        return True

    async with vault_place(tmp_path, 4, sample=False) as place:
        place.hospital.staff("dr-weber,physician,,er")
        place.claims = {"amr": ["otp"], "auth_time": place.hospital.ward.chain.now_ms // 1000}
        await add_twin(place)
        vaults = place.writing.records.vaults
        vaults[0] = replace(vaults[0], is_foreign=is_foreign, links=SimpleNamespace(ask_source=is_same_person))
        assert await shown(place, **BTG) == (["height"], [])


async def test_another_members_vault_adds_an_open_duplicate_and_warns_of_a_closed_one(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        await place.take(finding("weight"))
        arrival = {"resourceType": "Patient", "id": "twin", "birthDate": "1900-01-01"}
        await place.custodian.take_in(json.dumps(arrival).encode(), [("twin", await add_twin(place))])
        vaults = place.writing.records.vaults
        vaults[0] = replace(vaults[0], is_foreign=True)
        found, (warning,) = await shown(place)
        assert found == ["weight"] and "Berg has merged this patient" in warning
        place.hospital.staff("dr-weber,physician,,er")
        place.claims = {"amr": ["otp"], "auth_time": place.hospital.ward.chain.now_ms // 1000}
        found, warnings = await shown(place, **BTG)
        assert (sorted(found), warnings) == (["height", "weight"], [])
        assert (await place.ask("GET", "Observation/height", **BTG)).json()["id"] == "height"
        assert (await place.ask("GET", "Observation/height")).status_code == 404
        place.claims["patient"] = "ann"
        found, (warning,) = await shown(place, **BTG)
        assert found == ["weight"] and "Berg has merged this patient" in warning
        del place.claims["patient"]
        for path in ("Patient/ann", "Patient/ann/$everything"):
            assert "1900-01-01" not in (await place.ask("GET", path, **BTG)).text
        assert place.hospital.ward.chain.submit(PATIENT, ConsentRevoke(id16("consent"), "withdrawn")) == Code.OK
        assert "merged" not in (await place.ask("GET", "Observation?patient=ann")).text


async def test_another_members_vault_warns_if_an_open_chart_has_only_a_closed_duplicates_records(tmp_path, monkeypatch):
    async def merged_warnings():
        reader, query, types, patient, parameters, _ = asked.call_args.args
        source = ChartSource("the vault", id16("Berg"), reader, None)
        return " ".join((await source.search(ChartSearch(query, types, patient, parameters), WHOLE)).warnings)

    async with vault_place(tmp_path, 4, sample=False) as place:
        await add_twin(place)
        reader = place.writing.records
        reader.vaults[0] = replace(reader.vaults[0], is_foreign=True)
        asked = create_autospec(type(reader).search, side_effect=type(reader).search)
        monkeypatch.setattr(type(reader), "search", asked)
        assert (await place.ask("GET", "Observation?patient=ann")).status_code == 403
        assert "Berg has merged this patient" in await merged_warnings()
        assert place.hospital.ward.chain.submit(PATIENT, ConsentRevoke(id16("consent"), "withdrawn")) == Code.OK
        assert await merged_warnings() == ""
