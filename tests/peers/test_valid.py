"""Everything that leaves the gateway is valid FHIR R4, and what says that it follows a profile of IHE's does."""

import json
import shutil
from pathlib import Path
from typing import Any, get_args

import httpx2
import pytest
import trio

from p2pledger.health.consent.purposes import Purpose
from p2pledger.records.audit.balp import audit_bundle
from tests.peers.conftest import java
from tests.support.client.papers import CHAIN, line
from tests.support.consents import KINDS
from tests.unit.gateway.operations.test_consents import asked, sign
from tests.unit.gateway.operations.test_export import finished, lines, ordered
from tests.unit.gateway.operations.test_subscription_store import subscribe
from tests.unit.gateway.place import Place, observation, place_in
from tests.unit.gateway.vaults import VaultPlace, finding, vault_place
from tests.unit.records.audit import test_balp

pytestmark = [pytest.mark.system, pytest.mark.extended("peers")]
PROFILES = (Path(test_balp.__file__).parent / "balp", Path(__file__).parent / "pcf")
PCF = "https://profiles.ihe.net/ITI/PCF/StructureDefinition/IHE.PCF.consentAdvanced"
Found = dict[str, bytes]


def body(answer: httpx2.Response, status: int = 200) -> bytes:
    assert answer.status_code == status, answer.text
    return answer.content


async def of_records(place: Place, patient: str) -> Found:
    """A chart at HAPI's server, and what is said of it."""
    one = json.loads(body(await place.get(f"Observation?patient={patient}&_count=1")))["entry"][0]["resource"]["id"]
    export = (await finished(place, await ordered(place, patient, "nobody"))).json()
    conditions = next(one for one in export["output"] if one["type"] == "Condition")
    exported = [
        {"fullUrl": f"https://fhir.example/Condition/{one['id']}", "resource": one}
        for one in await lines(place, conditions)
    ]
    (failed,) = await lines(place, export["error"][0])
    return {
        "exported": json.dumps({"resourceType": "Bundle", "type": "collection", "entry": exported}).encode(),
        "not-exported": json.dumps(failed).encode(),
        "metadata": body(await place.get("metadata")),
        "searchset": body(await place.get(f"AllergyIntolerance?patient={patient}")),
        "counted": body(await place.get(f"Observation?patient={patient}&_summary=count")),
        "read": body(await place.get(f"Observation/{one}")),
        "vread": body(await place.get(f"Observation/{one}/_history/1")),
        "history": body(await place.get(f"Observation/{one}/_history")),
        "everything": body(await place.get(f"Patient/{patient}/$everything?_type=Patient,Condition")),
        "not-found": body(await place.get("Observation/nothing"), 404),
        "list": body(await place.get("Encounter?_count=2")),
        "refused": body(await place.get("Observation?_filter=status eq final"), 400),
    }


async def of_the_ledger(place: Place) -> Found:
    """Accesses for every purpose, allowed and denied; consents of every kind, proposed, active and ended."""
    place.patient("ann", observation("pulse"))
    rows = ["subject,role,until,emergency", "gateway,clerk,,", "dr-weber,physician,,er", "audit,auditor,,"]
    (place.folder / "staff.csv").write_text("\n".join(rows) + "\n")
    place.consent("ann", purposes=("TREAT", "HPAYMT", "HRESCH"))
    for purpose in get_args(Purpose):
        shown_s = place.chain.now_ms // 1000
        headers = place.token(amr=["otp"], auth_time=shown_s) | {"Purpose-Of-Use": purpose, "Break-Glass-Reason": "x"}
        assert (await place.http.get(f"{place.url}/Observation?patient=ann", headers=headers)).status_code in (200, 403)
    withdrawn = place.consent("ann")
    place.revoke("ann", withdrawn)
    for number, document in enumerate(KINDS.values()):
        made = await asked(place, "POST", "Consent", document)
        if made.status_code == 201 and number % 2:
            await sign(place, "ann", made.json()["id"])
    place.chain.tick()
    subscription = await subscribe(place)
    found = {
        "events": body(await asked(place, "GET", "AuditEvent?patient=ann&_count=200")),
        "consents": body(await asked(place, "GET", "Consent?patient=ann&_count=200")),
        "subscription": body(subscription, 201),
        "unenforceable": body(await asked(place, "POST", "Consent", KINDS["own-purpose"]), 422),
        "ended": body(await asked(place, "DELETE", f"Consent/{withdrawn.consent_id.hex()}"), 404),
    }
    events = [one["resource"]["id"] for one in json.loads(found["events"])["entry"]]
    decisions = [one for one in events if not one.endswith("-detail")]
    assert len(get_args(Purpose)) == len(decisions) < len(events), "one decision for each purpose, and access details"
    return found


async def of_a_vault(place: VaultPlace) -> Found:
    """New records, all of them with their provenance, and an export."""
    entry = {"resource": finding("weight"), "request": {"method": "POST", "url": "Observation"}}
    transaction = {"resourceType": "Bundle", "type": "transaction", "entry": [entry]}
    taken = body(await place.ask("POST", "", transaction))
    place.hospital.ward.chain.tick()
    everything = json.loads(body(await place.ask("GET", "Patient/ann/$everything?_type=Immunization")))
    assert "Provenance" in {one["resource"]["resourceType"] for one in everything["entry"]}
    where = json.loads(taken)["entry"][0]["response"]["location"]
    return {
        "taken": taken,
        "everything-sealed": json.dumps(everything).encode(),
        "versions": body(await place.ask("GET", f"{where}/_history")),
        "identifiers": body(await place.ask("GET", "Patient/$ihe-pix?sourceIdentifier=urn:berg:patients|ann")),
    }


def of_an_audit_log() -> Found:
    """Reads and disclosures, which readers have the keys for."""
    lines = (line(sequence=n, access=f"access {n}", **kind) for n, kind in enumerate(test_balp.KINDS.values(), 1))  # type: ignore[arg-type]
    return {"log": audit_bundle(test_balp.given(*lines), CHAIN)}


async def faults(found: Found, folder: Path) -> str:
    """What HAPI's validator says against them, by R4 and the profiles of BALP and PCF."""
    files = []
    for name, data in found.items():
        (folder / f"{name}.json").write_bytes(data)
        files.append(str(folder / f"{name}.json"))
    for one in PROFILES:
        shutil.copytree(one, folder / "profiles", dirs_exist_ok=True)
    command: list[Any] = [*java("Validator"), str(folder / "profiles"), *files]
    return (await trio.run_process(command, capture_stdout=True)).stdout.decode()


async def test_records_leave_as_valid_r4(hospital: tuple[Place, str], tmp_path: Path) -> None:
    """With what is said of them: the CapabilityStatement, pages, versions and refusals."""
    assert await faults(await of_records(*hospital), tmp_path) == ""


async def test_what_the_ledger_knows_leaves_as_valid_r4(tmp_path: Path) -> None:
    """AuditEvents follow IHE's BALP, whoever exports them, and Consents its PCF: one without a date is found out."""
    async with place_in(tmp_path) as place:
        found = await of_the_ledger(place) | of_an_audit_log()
    consents = [{**one["resource"], "meta": {"profile": [PCF]}} for one in json.loads(found["consents"])["entry"]]
    assert {one["status"] for one in consents} == {"proposed", "active", "inactive"}
    found |= {f"consent-{number}": json.dumps(one).encode() for number, one in enumerate(consents)}
    found["undated"] = json.dumps({name: value for name, value in consents[0].items() if name != "dateTime"}).encode()
    said = await faults(found, tmp_path)
    assert {line.partition(":")[0] for line in said.splitlines()} == {"undated.json"}, said


async def test_records_of_a_vault_leave_as_valid_r4(tmp_path: Path) -> None:
    """With their provenance."""
    async with vault_place(tmp_path) as place:
        assert await faults(await of_a_vault(place), tmp_path) == ""
