"""The portal says whether a proxy's powers cover sensitive records, as the chain decides it."""

import pytest
from playwright.sync_api import expect

from p2pledger.demo.participants import MEMBERS, A, B, all_clients, now_ms
from p2pledger.health.consent.proxies import ProxyGrant
from p2pledger.health.consent.proxy_limits import ProxyLimit
from p2pledger.health.consent.proxy_rules import ConfidentialAge, ProxyRuleVote
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import Code
from p2pledger.wallet.consents import decision_of, request_access
from p2pledger.wallet.keyring import PersonKeys
from tests.processes.browser.conftest import Visit
from tests.processes.browser.world import World, run

pytestmark = pytest.mark.pages


def reads_sensitive(world: World, proxy: PersonKeys, pid: bytes) -> bool:
    terms = {"pid": pid, "compartments": [bytes(16)], "labels": [bytes(16)], "not_after_ms": now_ms() + DAY_MS}
    request = request_access(proxy, world.stage.cluster.founding.chain, purpose="PWATRNY", **terms)
    return decision_of(world.acts(proxy, lambda ledger: ledger.submit(request)).executed).decision == Code.OK


def test_she_leaves_out_sensitive_records_and_changes_her_mind(world: World, visit: Visit) -> None:
    wallet, aunt = world.new_patient(), world.persona(world.new_patient())
    patient, pid = visit(world.address), world.persona(wallet).did
    patient.restores(wallet.phrase)
    patient.go("Who may look")
    patient.go("Let somebody act for me")
    patient.choose("I have their number")
    patient.type("The number on their", aunt.did.hex())
    patient.choose("Only those that are not sensitive")
    patient.misses("May ask for deletion.")
    patient.can_use("Which records?")
    patient.unlocks("I allow this")
    patient.can_use("No sensitive records")
    assert not reads_sensitive(world, aunt, pid)

    patient.press("Include sensitive records")
    patient.can_use("will then cover your sensitive records")
    patient.unlocks("Include sensitive records")
    patient.sees("This includes sensitive records.")
    assert reads_sensitive(world, aunt, pid)
    patient.press("Leave out sensitive records")
    patient.sees("No sensitive records")
    assert not reads_sensitive(world, aunt, pid)


def test_the_age_of_confidential_care_shows_in_each_parents_entry(world: World, visit: Visit) -> None:
    stage, wallet = world.stage, world.new_patient()
    pid, (limited, later, excepted) = world.persona(wallet).did, (world.persona(world.new_patient()) for _ in range(3))

    async def appoint() -> None:
        async with all_clients(stage):
            for name, _ in MEMBERS[:3]:
                await stage.submit(stage.clients[name], ProxyRuleVote(ConfidentialAge(14, 18)))
            grants = [
                ProxyGrant(pid, one.did, "parent", ("read", "erase"), 0, now_ms() + days * DAY_MS, b"\1" * 32)
                for one, days in ((limited, 1_460), (later, 1_462), (excepted, 1_460))
            ]
            included = ProxyLimit(pid, excepted.did, "included")
            await stage.submit(stage.clients[A], *grants, included, cosigners=[stage.organisations[B].account])

    run(appoint)
    patient = visit(world.address)
    patient.restores(wallet.phrase)
    for _ in range(100):  # What others have done shows with the next checkpoint.
        patient.go("Who may look")
        patient.sees("Let somebody act for me")
        if patient.page.get_by_text("Somebody who acts for you").count():
            break
        patient.go("Who looked")
        patient.renews()
    first, second, third = (
        patient.page.locator(".cards > li", has_text=one.did[:4].hex()) for one in (limited, later, excepted)
    )
    expect(first).to_contain_text("not sensitive. May not ask for deletion.")
    expect(second).to_contain_text("This includes sensitive records.")
    expect(second).to_contain_text("will keep your sensitive records from your parents")
    expect(third).to_contain_text("This includes sensitive records.")
    expect(third).not_to_contain_text("your age")
    expect(first.get_by_role("button")).to_have_count(0)
    patient.can_use("Because of your age")
    assert [reads_sensitive(world, one, pid) for one in (limited, later, excepted)] == [False, True, True]
