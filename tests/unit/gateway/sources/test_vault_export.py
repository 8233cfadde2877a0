"""An export from a vault has what proves each of its records."""

import json
from pathlib import Path

import pytest
import trio

from p2pledger.custodian.patients.index import PeopleTable, Person
from p2pledger.custodian.service.database import Tables
from p2pledger.gateway.disclosure.decisions import Decisions
from p2pledger.gateway.disclosure.journal.store import Journal
from p2pledger.gateway.disclosure.ledgers import Ledgers
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.labels.handles import CompartmentHandles
from p2pledger.gateway.operations.export_jobs import ExportOrder, Exports
from p2pledger.gateway.operations.export_store import ExportStore
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.people.staff_keys import StaffKeys
from p2pledger.gateway.sources.vault import VaultCustodian, VaultReader
from p2pledger.gateway.sources.vault_sessions import VaultSessions
from p2pledger.health.consent.contracts import ConsentRevoke
from p2pledger.health.records.commitments import commit
from p2pledger.home.store_settings import Location
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey, Bytes16
from p2pledger.records import lost_labels
from p2pledger.service.database.keys import StoreKeys
from p2pledger.service.database.store import Store
from p2pledger.service.http.auth.scopes import Scopes
from p2pledger.service.http.auth.tokens import Bearer
from tests.support.client.readers import CUSTODIAN, Ward
from tests.support.custodian.stage import GATEWAY, StagedCustodian
from tests.support.health.world import BERG, PATIENT, PID
from tests.support.ledger.ledger import id16
from tests.unit.gateway.stores import stores_in
from tests.unit.gateway.vaults import finding, vault_place

pytestmark = pytest.mark.slow

SYSTEM = "urn:berg:patients"
DOCTOR = Bearer("https://login", "dr-weber", Scopes.parse("user/*.rs"), None, False, None, 2.0**40)


async def test_each_record_of_a_vault_comes_with_its_proof(tmp_path: Path) -> None:
    """Anybody computes the commitment from the line, and finds it in the leaf."""
    tmp_path.chmod(0o700)
    hospital = StagedCustodian(Ward(tmp_path), tmp_path)
    hospital.staff("dr-weber,physician,,")
    tables = Tables(tmp_path / "office.db", CUSTODIAN)
    PeopleTable(tables).enter({(SYSTEM, "ann"): Person(Bytes16(id16("Berg")), Bytes16(PID))})
    ward, chain = hospital.ward, hospital.ward.chain
    ward.consent(ward.chart.of_classes("allergy", "immunization"))
    store = Store(Location(tmp_path / "gateway.db"), StoreKeys.derive(bytes(32), "gateway"))
    files = ExportStore(store, tmp_path)
    async with (
        hospital.open() as custodian,
        ward.reader(ward.holders(), account=GATEWAY) as ledger,
        trio.open_nursery() as nursery,
    ):
        marking, keys = (
            CompartmentHandles(custodian.organisation, custodian.handles),
            StaffKeys(bytes(32), id16("Berg")),
        )
        directory = MemberDirectory(custodian, AccountKey(BERG.public), ledger, keys, marking, SYSTEM)
        ledgers = Ledgers(ledger)
        decisions = Decisions(ledgers, Journal(stores_in(tmp_path / "gateway")), ledger.nodes[0])
        sessions = VaultSessions(chain.chain, ledgers, decisions)
        reading = VaultReader([VaultCustodian(custodian, "Berg", SYSTEM)], directory, sessions)
        exports = Exports(files, reading, nursery, lambda: chain.now_ms / 1000)
        order = ExportOrder(RecordQuery(DOCTOR, None, chain.now_ms), ("Immunization", "Condition"), ("ann",), "")
        job = await exports.start(order)
        with trio.fail_after(200):
            while (found := (await exports.status(order.query, job)).manifest) is None:
                await trio.sleep(0.01)  # A busy loop would starve the export's threads.
    assert {one.type for one in found.files} == {"Immunization", "proofs"}
    records, proofs = [files.read(job, f"{kind}.ndjson").splitlines() for kind in ("Immunization", "proofs")]
    assert len(records) == len(proofs) > 1
    for record, proof in zip(records, map(json.loads, proofs), strict=True):
        ((_, held),) = lost_labels.load(json.dumps(proof))
        data = proof.get("data", record.decode()).encode()
        assert commit(bytes.fromhex(proof["salt"]), proof["mediaType"], data) == held.leaf.commitment


async def test_a_vault_exports_what_is_new_and_hands_it_out_only_while_it_is_allowed(tmp_path: Path) -> None:
    async with vault_place(tmp_path) as place:
        chain = place.hospital.ward.chain
        for unsupported in ("Group/ward/$export", "Patient/ann/$export?_since=2020-01-01"):
            assert (await place.ask("GET", unsupported)).status_code == 400
        await place.ask("GET", "Observation?patient=ann")  # This access does not cover later records.
        await place.take(finding("weight"), finding("draft", status="preliminary"))
        chain.tick()
        begun = await place.ask("GET", "Patient/ann/$export?_type=Observation&_typeFilter=Observation?_id=weight")
        path = begun.headers["content-location"].removeprefix(f"{place.url}/")
        while (status := await place.ask("GET", path)).status_code == 202:
            pass
        assert status.status_code == 200, status.text
        assert [(one["type"], one["count"]) for one in status.json()["output"]] == [("Observation", 1)]
        records, proofs = (f"{path}/{kind}.ndjson" for kind in ("Observation", "proofs"))
        assert (await place.ask("GET", records)).json()["id"] == "weight"
        assert (await place.ask("GET", proofs)).json()["resource"] == "Observation/weight"
        assert chain.submit(PATIENT, ConsentRevoke(id16("consent"), "withdrawn")) == Code.OK
        chain.tick()
        assert [(await place.ask("GET", one)).status_code for one in (records, proofs)] == [410, 410]
