"""A gateway in vault mode looks for a patient at other members by the identifiers of her Patient resource too."""

import pytest

from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.writes import intake
from p2pledger.gateway.federation.discovery import Demographics
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.wire.discovery_wire import SharedIdentity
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
            assert await ours.of("ann", [system], "TREAT") == SharedIdentity(((system, "523-41"),), BORN)
        for name, system in (("nobody", NATIONAL), ("ann", "urn:other")):
            assert await ours.of(name, [system], "TREAT") == SharedIdentity()

        async def refuse(*_):
            raise Rejected(code, "an older service, or a lost record")

        monkeypatch.setattr(CustodianClient, "identity", refuse)
        code = Code.E_FORMAT
        assert (await ours.of("ann", [SYSTEM], "TREAT")).identifiers == ((SYSTEM, "ann"),)
        code = Code.E_NOT_FOUND
        with pytest.raises(Rejected):
            await ours.of("ann", [NATIONAL], "TREAT")
