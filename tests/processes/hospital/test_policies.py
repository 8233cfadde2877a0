"""A real gateway follows patients' conditions after two of four nodes have been killed."""

from pathlib import Path

import pytest

from p2pledger.execution.governance import CastVote
from p2pledger.health.deployed.proposals import ContractPropose
from p2pledger.health.policies.conditions import Condition, ConsentGrantIf
from p2pledger.health.wire.api import ConsentsReply, GetConsents
from p2pledger.primitives.errors import Rejected
from p2pledger.wallet.consents import grant_consent, revoke_consent
from tests.processes.hospital.test_leases import ward_in
from tests.support.health.policy_world import WINDOW, deployment
from tests.unit.gateway.place import HOUR_MS

pytestmark = [pytest.mark.extended("hospital"), pytest.mark.timeout(1_200)]


async def test_conditions_hold_without_a_quorum(tmp_path: Path) -> None:
    async with ward_in(tmp_path) as ward:
        hospital, ledger, cluster = ward.hospital, ward.ledger, ward.hospital.cluster
        others = [name for name in cluster.names if name != hospital.member]
        await ledger.submit(ContractPropose("window", deployment(WINDOW, "template")))
        for name in others:
            await ledger.as_account(cluster.wallet(name).account).submit(CastVote(1, True))
        for name, hours in (("p0", 24), ("p1", 0)):
            patient, now_ms = hospital.people[name], ledger.time.now_ms()
            period = (now_ms - HOUR_MS, now_ms + HOUR_MS)
            terms, card = grant_consent(patient, patient.organisation, (), ("TREAT",), *period, kind="organisation")
            await hospital.consent(ledger, [(name, revoke_consent(ward.cards[name].consent_id), None)])
            await hospital.consent(ledger, [(name, ConsentGrantIf(terms, Condition("window", (hours,))), card)])
        with pytest.raises(Rejected, match="upgrade"):  # This is what the vault service of release 0.2.0 sends.
            await ledger.ask_unverified(GetConsents(0, card.pid), ConsentsReply)
        assert await ward.get("Observation?patient=p1") == 403

        cluster.kill(*others[:2])
        paths = ("Observation?patient=p0", "Observation/p0", "Observation?patient=p1", "Observation/p1")
        assert [await ward.get(path) for path in paths] == [200, 200, 403, 404]
