"""HAPI's validator accepts `$summary` against HL7's IPS 2.0 profiles, and a merged searchset against R4."""

import json
import shutil
from pathlib import Path

import pytest
import trio

from p2pledger.demo.r4_server import sample
from tests.peers.conftest import BUILT, java
from tests.unit.gateway.operations.test_summary import condition, prescription
from tests.unit.gateway.place import place_in
from tests.unit.gateway.two_hospitals import lakeside, person
from tests.unit.gateway.vaults import vault_place

pytestmark = [pytest.mark.system, pytest.mark.extended("peers")]
IPS = BUILT / "ips"


def profiles_in(folder: Path) -> Path:
    """Copy HL7's profiles, and add stand-ins for two extensions that they refer to and that are in another package.

    Without these, the validator cannot slice `Patient.extension`, and refuses every Patient with any extension. The
    stand-ins fix only the URL, and no test patient has either extension.
    """
    shutil.copytree(IPS, folder)
    for name in ("individual-genderIdentity", "individual-pronouns"):
        url = f"http://hl7.org/fhir/StructureDefinition/{name}"
        root = {"id": "Extension", "path": "Extension"}
        fixed = {"id": "Extension.url", "path": "Extension.url", "fixedUri": url}
        definition = {
            "resourceType": "StructureDefinition",
            "url": url,
            "version": "5.3.0-ballot-tc1",
            "name": "StandIn",
            "status": "draft",
            "kind": "complex-type",
            "abstract": False,
            "type": "Extension",
            "baseDefinition": "http://hl7.org/fhir/StructureDefinition/Extension",
            "derivation": "constraint",
            "differential": {"element": [root, fixed]},
        }
        (folder / f"StructureDefinition-{name}.json").write_text(json.dumps(definition))
    return folder


async def of_two_hospitals(folder: Path) -> dict[str, bytes]:
    async with place_in(folder) as city, lakeside(city) as lake:
        patient = lake.behind.load(sample("Fidel_Bins"))
        assert patient is not None
        lake.enrol(patient)
        lake.consent(patient)
        lake.behind.put(person(patient, "756.1"))
        city.patient("17", prescription("Medication/9"), condition("asthma"))
        city.behind.put({"resourceType": "Medication", "id": "9", "code": {"text": "Warfarin"}})
        city.behind.put(person("17", "756.1"))
        city.consent("17", to=lake.home)
        lake.patient("empty")
        lake.consent("empty")
        paths = {"merged": f"Patient/{patient}/$summary", "empty": "Patient/empty/$summary"}
        paths["searchset"] = f"MedicationRequest?patient={patient}&_include=MedicationRequest:medication"
        return {name: (await lake.get(path)).raise_for_status().content for name, path in paths.items()}


async def of_a_vault(folder: Path) -> bytes:
    """This vault has a Synthea chart from the start."""
    async with vault_place(folder) as place:
        return (await place.ask("GET", "Patient/ann/$summary")).raise_for_status().content


async def test_the_validator_accepts_summaries_and_refuses_one_without_allergies(tmp_path: Path) -> None:
    for name in ("overlay", "vault"):
        (tmp_path / name).mkdir()
    found = await of_two_hospitals(tmp_path / "overlay") | {"vault": await of_a_vault(tmp_path / "vault")}
    broken = json.loads(found["empty"])
    del broken["entry"][0]["resource"]["section"][0]
    found["broken"] = json.dumps(broken).encode()  # Only the IPS profile forbids this, so it shows that it is applied.
    for name, data in found.items():
        (tmp_path / f"{name}.json").write_bytes(data)
    profiles = profiles_in(tmp_path / "profiles")
    command = [*java("Validator"), str(profiles), *(str(tmp_path / f"{name}.json") for name in found)]
    errors = (await trio.run_process(command, capture_stdout=True)).stdout.decode().splitlines()
    assert [one for one in errors if not one.startswith("broken")] == []
    assert any("sectionAllergies" in one for one in errors)
