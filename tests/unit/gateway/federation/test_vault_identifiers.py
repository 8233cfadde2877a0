"""A gateway in vault mode looks for a patient at other members by the identifiers of her Patient resource too."""

import pytest

from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.writes import intake
from p2pledger.gateway.federation.discovery import Demographics
from p2pledger.primitives.errors import Code, Rejected
from tests.unit.gateway.vaults import SYSTEM, vault_place

pytestmark = pytest.mark.slow
NATIONAL, BORN = "https://numbers.example/national", "1980-02-03"


async def test_current_identifiers_in_the_shared_systems_are_sent(tmp_path, monkeypatch):
    monkeypatch.setattr(intake, "identifiers_in", lambda *_: [])  # Like `record ingest`, add nothing to the table.
    async with vault_place(tmp_path, sample=False) as place:
        ours = Demographics(place.writing.records.directory, None)
        numbers = [
            {"system": NATIONAL, "value": "523-41"},
            {"system": NATIONAL, "value": "523-40", "use": "old"},
            {"system": "urn:private", "value": "7784"},
        ]
        await place.take({"resourceType": "Patient", "id": "ann", "identifier": numbers, "birthDate": BORN})
        assert await ours.directory.identifiers(f"{SYSTEM}|ann") == ((SYSTEM, "ann"),)
        for system in (NATIONAL, f"{NATIONAL}/"):
            assert await ours.of("ann", [system]) == (((system, "523-41"),), BORN)
        assert await ours.of("nobody", [NATIONAL]) == await ours.of("ann", ["urn:other"]) == ((), "")

        async def refuse(*_):
            raise Rejected(code, "an older service, or a lost record")

        monkeypatch.setattr(CustodianClient, "identity", refuse)
        for code in (Code.E_FORMAT, Code.E_NOT_FOUND):
            assert await ours.of("ann", [SYSTEM]) == (((SYSTEM, "ann"),), BORN), code
        with pytest.raises(Rejected):
            await ours.of("ann", [NATIONAL])
