"""What a client is told when the vault service cannot store its write."""

import pytest

from p2pledger.custodian.writes.intake import RecordIntake
from p2pledger.service.database.errors import StoreUnreachable
from tests.unit.gateway.vaults import finding, vault_place

pytestmark = pytest.mark.slow


async def test_a_write_without_the_vaults_database_does_not_blame_the_ledger_alone(tmp_path, monkeypatch):
    async def fail(*_):
        raise StoreUnreachable("db1.berg.example does not answer")

    async with vault_place(tmp_path, sample=False) as place:
        with monkeypatch.context() as outage:
            outage.setattr(RecordIntake, "take", fail)
            answer = await place.ask("POST", "Observation", finding("new"))
        assert (answer.status_code, answer.headers["retry-after"]) == (503, "10")
        assert "The vault service, its database or the ledger is unavailable" in answer.text
        assert "db1" not in answer.text
        assert (await place.ask("POST", "Observation", finding("new"))).status_code == 201
