"""The portal's usual permission opens sensitive allergies and medicines through a gateway, and nothing else."""

import pytest

from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code
from p2pledger.records.essentials import essential_handles, essentials_id, essentials_with
from p2pledger.wallet.consents import Scope, grant_consent
from tests.support.client.readers import CUSTODIAN
from tests.support.health.world import PID
from tests.support.ledger.ledger import id16
from tests.unit.gateway.place import about_ann, ids, place_in
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.vaults import vault_place

pytestmark = pytest.mark.slow
SHOWN = {"AllergyIntolerance": ["secret"], "MedicationRequest": ["secret"], "Condition": [], "Flag": []}
RECORDS = [{"resourceType": kind, "id": "secret", **about_ann(kind), **HIV} for kind in SHOWN]


async def test_from_an_upstream_server(tmp_path):
    async with place_in(tmp_path, rules=3) as place:
        ann = place.patient("ann", *RECORDS)
        terms = (ann, ann.organisation, (), ("TREAT",), 0, 2**50)
        grant, card = grant_consent(*terms, kind="organisation", scope=Scope(labels=()))
        second, second_card = essentials_with(grant, card, essential_handles(place.organisation.custodian, ann.did))
        place.submit(ann, grant, second)
        place.tables.put("cards", {ann.did: encode((second_card.dump(), card.dump()))})
        assert {kind: ids(await place.get(f"{kind}?patient=ann")) for kind in SHOWN} == SHOWN


async def test_from_a_vault_without_a_warning_about_classes(tmp_path):
    """`ids` would list the warning too."""
    async with vault_place(tmp_path, sample=False) as place:
        await place.take(*RECORDS, {"resourceType": "Patient", "id": "ann"})
        chain, classes = place.hospital.ward.chain, essential_handles(CUSTODIAN, PID)
        terms = {"compartments": None, "actor_commits": (), "labels": None, "classes": classes}
        assert chain.grant(consent_id=essentials_id(id16("consent")), **terms) == Code.OK
        chain.tick()
        assert {kind: ids(await place.ask("GET", f"{kind}?patient=ann")) for kind in SHOWN} == SHOWN
