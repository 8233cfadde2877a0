"""A patient's own gateway: one's whole chart, for any program on the machine, with the wallet's keys."""

import stat
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

import httpx2
import pytest
import trio

from p2pledger.cli.services.gateway import own_token
from p2pledger.client.epochs import Epochs
from p2pledger.custodian.client import CustodianClient
from p2pledger.demo.gateway import free_port, served
from p2pledger.gateway.patient_gateway import PatientCustodian, PatientGatewaySetup, open_patient_gateway
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.service.http.client import client
from p2pledger.wallet.keyring import PersonKeys
from tests.support.client.readers import PATIENT_BOX, Ward
from tests.support.custodian.stage import StagedCustodian
from tests.support.health.world import PATIENT, PID
from tests.support.ledger.ledger import id16
from tests.unit.gateway.place import ids

pytestmark = pytest.mark.slow

ANN = PersonKeys(id16("Berg"), PID, PATIENT, PATIENT_BOX)


@dataclass
class OwnPlace:
    """A patient at home, and the hospital that has the records."""

    hospital: StagedCustodian
    http: httpx2.AsyncClient
    url: str
    token: str

    async def get(self, path: str, token: str | None = None) -> httpx2.Response:
        return await self.http.get(f"{self.url}/{path}", headers={"Authorization": f"Bearer {token or self.token}"})


@pytest.fixture
async def own(tmp_path: Path) -> AsyncIterator[OwnPlace]:
    tmp_path.chmod(0o700)
    hospital, token = StagedCustodian(Ward(tmp_path), tmp_path), own_token(tmp_path / "ann.wallet.token")
    chain, port = hospital.ward.chain, await free_port()
    async with (
        hospital.open() as custodian,
        hospital.ward.reader(hospital.ward.holders()) as ledger,
        client(20) as http,
        trio.open_nursery() as nursery,
    ):
        berg, epochs = PatientCustodian("Berg", ANN, custodian.address), Epochs(chain.founding, None)
        gateway = PatientGatewaySetup(
            token, [berg], ledger.nodes, epochs, tmp_path / "own", lambda: chain.now_ms / 1000
        )
        async with open_patient_gateway(gateway, f"http://127.0.0.1:{port}") as app:
            yield OwnPlace(hospital, http, await served(nursery, app, port) + berg.path, token)
        nursery.cancel_scope.cancel()


async def test_the_owner_of_a_wallet_reads_all_without_anybodys_leave(own: OwnPlace) -> None:
    """Without naming a patient, and a single record without a search before; the log has it as the owner's."""
    (name,) = ids(await own.get("Patient"))
    allergies = ids(await own.get("AllergyIntolerance"))
    assert len(allergies) == 7
    assert (await own.get(f"AllergyIntolerance/{allergies[0]}")).json()["patient"]["reference"].endswith(name)
    everything = await own.get(f"Patient/{name}/$everything")
    assert everything.json()["total"] == len(own.hospital.ward.chart.entries)
    assert {(line.basis, line.purpose) for line in own.hospital.ward.chain.log()} == {("owner", "PATRQT")}
    own.hospital.ward.chain.tick()
    assert (await own.get("AuditEvent")).json()["total"] > 0
    assert (await own.get("Consent")).json()["total"] == 0


async def test_nobody_else_is_let_in_and_no_record_is_changed(own: OwnPlace) -> None:
    """Whatever the CapabilityStatement does not list is refused, and another patient's id is nobody's."""
    assert (await own.get("Patient", "guessed")).status_code == 401
    assert (await own.get("Observation?patient=somebody")).status_code == 403
    stated = (await own.get("metadata")).json()["rest"][0]["resource"]
    interactions = {one["type"]: {each["code"] for each in one["interaction"]} for one in stated}
    assert "create" not in interactions["Observation"] and "create" in interactions["Consent"]
    headers = {"Authorization": f"Bearer {own.token}"}
    assert (await own.http.post(f"{own.url}/Observation", headers=headers, content=b"{}")).status_code == 405
    assert (await own.get(".well-known/smart-configuration")).status_code == 404


async def test_patients_ask_a_custodian_about_themselves_alone(own: OwnPlace) -> None:
    """Neither who others are nor what they have."""
    async with own.hospital.open(PATIENT) as custodian:
        assert isinstance(custodian, CustodianClient)
        assert len(await custodian.allowed(ANN, PID, "PATRQT")) == 1
        for question in (
            custodian.allowed(ANN, id16("doctor"), "PATRQT"),
            custodian.person("urn:mrn", "1"),
            custodian.cards(bytes(16)),
        ):
            with pytest.raises(Rejected) as refused:
                await question
            assert refused.value.code is Code.E_ROLE


def test_the_token_lies_in_a_file_that_only_its_owner_reads(tmp_path: Path) -> None:
    """The same one next time."""
    path = tmp_path / "ann.wallet.token"
    assert own_token(path) == own_token(path)
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
