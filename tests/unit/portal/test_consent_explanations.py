"""What the custodian service tells a patient's browser about her consents, and the desk about her objections."""

from pathlib import Path

import pytest

from p2pledger.custodian.patients.desk import PatientDesk
from p2pledger.custodian.service.dispatch import CustodianDispatcher
from p2pledger.health import state_keys, watched_keys
from p2pledger.health.consent.restrictions import NamedReader, PermissionGrant, Restrict
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.essentials import essentials_id, essentials_with
from p2pledger.records.objects.objects import MemoryStore
from p2pledger.records.vault import Vault
from p2pledger.records.wire.custodian_wire import KeepCard
from p2pledger.records.wire.effects_wire import DescribeEffects, NameEssentials, NameRecords, NameVisits, PreviewEffects
from p2pledger.records.wire.service import Caller
from p2pledger.wallet.consents import Scope, grant_consent, revoke_consent
from p2pledger.wallet.enrolment import objection
from tests.support.ledger.ledger import hash32, id16
from tests.unit.gateway.place import Place, place_in

pytestmark = pytest.mark.slow
FOREVER_MS = 2**50


def service_of(place: Place) -> CustodianDispatcher:
    wallet, folder = place.organisation, place.folder
    ledger, vault = place.running.ledger.as_account(wallet.account), Vault(MemoryStore(), wallet.custodian.box)
    tables = place.home.layout.office_tables
    return CustodianDispatcher(lambda: ledger, lambda: wallet, vault, None, tables, folder, folder, (), folder)


async def test_a_patient_alone_learns_what_her_consents_do(tmp_path: Path) -> None:
    async with place_in(tmp_path, rules=4, node_rules=4, parameters={"default_policy": "basic-normal"}) as place:
        ann, bea, service = place.patient("ann"), place.patient("bea"), service_of(place)
        card, hospital = place.consent("ann"), NamedReader("organisation", ann.organisation)
        no_research = Restrict(id16("no"), ann.did, "patient", 0, FOREVER_MS, purposes=("HRESCH",))
        no_billing = Restrict(id16("bill"), ann.did, "patient", 0, FOREVER_MS, (hospital,), ("HPAYMT",))
        place.submit(ann, no_research, no_billing)
        grant, new_card = grant_consent(ann, ann.organisation, (), ("HRESCH",), 0, FOREVER_MS, kind="organisation")
        describing, ending = DescribeEffects(ann.did), PreviewEffects(ann.did, (revoke_consent(card.consent_id),))
        granting = PreviewEffects(ann.did, (PermissionGrant(grant),), (new_card.actor,))

        rows = (await service.answer(Caller(ann.account, None), describing)).rows
        assert {one for row in rows for one in row.sight.through} == {None, card.consent_id}
        still_open = (await service.answer(Caller(ann.account, None), ending)).still_open
        assert [(row.audience.organisation, row.sight.through) for row in still_open] == [(ann.organisation, (None,))]
        preview = await service.answer(Caller(ann.account, None), granting)
        assert (preview.changes, preview.obstacles) == ((), (no_research.consent_id,))

        for request in (
            describing,
            ending,
            NameVisits(ann.did, ("7",)),
            NameEssentials(ann.did),
            NameRecords(ann.did, ("Condition/7",)),
        ):
            with pytest.raises(Rejected) as refusal:
                await service.answer(Caller(bea.account, None), request)
            assert refusal.value.code is Code.E_ROLE
        for key in (
            state_keys.consent_detail(ann.did, no_research.consent_id),
            state_keys.proxy_limit(ann.did, bea.did),
        ):
            assert [watched_keys.may_read(one.account, key, place.chain.state) for one in (ann, bea)] == [True, False]


@pytest.mark.parametrize("rules", [3, 4])
async def test_the_usual_permission_adds_the_sensitive_records_of_two_classes(tmp_path: Path, rules: int) -> None:
    assert essentials_id(bytes(16)).hex() == "18a585e76e02b9205054dd7ebd999088"  # As in web/tests/essentials.test.ts.
    async with place_in(tmp_path, rules=rules, node_rules=rules) as place:
        ann, service = place.patient("ann"), service_of(place)
        hers, terms = Caller(ann.account, None), (ann, ann.organisation, (), ("TREAT",), 0, FOREVER_MS)
        grant, card = grant_consent(*terms, kind="organisation", scope=Scope(labels=()))
        second, second_card = essentials_with(
            grant, card, (await service.answer(hers, NameEssentials(ann.did))).classes
        )
        place.submit(ann, grant, second)
        await service.answer(hers, KeepCard(second_card.dump()))
        handles = {place.organisation.custodian.handle(ann.did, "class", name) for name in ("allergy", "medication")}
        assert set(second.classes) == handles
        rows = (await service.answer(hers, DescribeEffects(ann.did))).rows
        assert [row.sight.extents for row in rows] == [("all", "some")]


async def test_the_readers_of_ended_permissions_are_not_looked_up(tmp_path: Path) -> None:
    async with place_in(tmp_path, rules=4, node_rules=4) as place:
        ann, service, asked = place.patient("ann"), service_of(place), []
        for number in range(3):
            grant, card = grant_consent(ann, id16(f"doctor {number}"), (), ("TREAT",), 0, FOREVER_MS)
            place.submit(ann, grant)
            await service.answer(Caller(ann.account, None), KeepCard(card.dump()))
            place.revoke("ann", card)
            before = place.node.asked.total()
            await service.answer(Caller(ann.account, None), DescribeEffects(ann.did))
            asked.append(place.node.asked.total() - before)
        assert asked[1] == asked[2]


@pytest.mark.parametrize("rules", [3, 4])
async def test_the_desk_warns_of_each_objection_that_a_new_consent_does_not_override(
    tmp_path: Path, rules: int
) -> None:
    async with place_in(tmp_path, rules=rules, node_rules=rules) as place:
        ann, wallet, now_ms = place.patient("ann"), place.organisation, place.chain.now_ms
        desk = PatientDesk(place.tables, place.running.ledger.as_account(wallet.account), wallet.custodian)
        forms = {
            "everything": objection(ann.did, hash32("a"), 0, FOREVER_MS),
            "a narrower purpose": objection(ann.did, hash32("b"), 0, FOREVER_MS, ["BIORCH"]),
            "another purpose": objection(ann.did, hash32("c"), 0, FOREVER_MS, ["HPAYMT"]),
            "expired": objection(ann.did, hash32("d"), 0, now_ms + 60_000),
            "withdrawn": objection(ann.did, hash32("e"), 0, FOREVER_MS),
        }
        place.submit(ann, *forms.values(), revoke_consent(forms["withdrawn"].consent_id))
        terms, _ = grant_consent(
            ann, ann.organisation, (), ("HRESCH",), now_ms + 60_000, FOREVER_MS, kind="organisation"
        )
        warnings = await desk.warnings_about(terms)
        named = [name for name, one in forms.items() if any(one.consent_id.hex() in text for text in warnings)]
        assert named == ["everything", "a narrower purpose"]
