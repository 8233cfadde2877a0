"""In an emergency staff reads sealed records without a consent, and says why (F-15)."""

from pathlib import Path

import pytest

from p2pledger.records.audit.disclosures import AccessStatement
from tests.support.health.world import PID
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.vaults import finding, vault_place

pytestmark = pytest.mark.slow

BTG = {"Purpose-Of-Use": "BTG", "Break-Glass-Reason": "unconscious"}


async def test_broken_glass_opens_the_vault(tmp_path: Path) -> None:
    """Sensitive records, too; the hospital keeps the reason for the patient and whoever reviews it."""
    async with vault_place(tmp_path) as place:
        place.hospital.staff("dr-weber,physician,,er", "dr-klein,physician,,")
        await place.take(finding("x"), finding("virus", **HIV))
        refused = await place.ask("GET", "Observation/virus")
        place.claims = {"amr": ["otp"], "auth_time": place.hospital.ward.chain.now_ms // 1000}
        answer = await place.ask("GET", "Observation?patient=ann&_id=x,virus", **BTG)
        assert {"x", "virus"} == {entry["resource"]["id"] for entry in answer.json()["entry"]}
        assert (refused.status_code, (await place.ask("GET", "Observation/virus", **BTG)).status_code) == (404, 200)
        assert (await place.ask("GET", "Observation?patient=ann", who="dr-klein", **BTG)).status_code == 400
        (slip,) = [AccessStatement.load(text) for text in await place.custodian.slips(PID)]
        assert slip.reason == "unconscious"
