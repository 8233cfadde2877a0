"""What the health application answers when the ledger asks about senders, organisations and operations."""

import pytest
from msgspec.structs import replace

from p2pledger.execution.contract import Call
from p2pledger.execution.steps import steps_of
from p2pledger.health.application import HealthApplication
from p2pledger.health.deployed.calls import ContractCall
from p2pledger.health.identity.guardian_state import Freeze, freeze_bytes
from p2pledger.health.identity.membership import OrganisationSuspend
from p2pledger.health.protocol_versions import three
from p2pledger.primitives.errors import Code, Refused
from tests.support.health.guarded import AUNT, BROTHER, Guarded, approvals
from tests.support.health.world import BERG, PID, SEE, TAL, WALD, World, account, registration
from tests.support.ledger.ledger import HOUR_MS, hash32, id16


def opens_account(world, sender, *operations):
    """Ask as admission does, for a transaction that Berg has cosigned."""
    call = Call(world.chain, world.height + 1, world.now_ms, bytes(32), account(sender), (account("Berg"),))
    return world.application.opens_account(operations, call, world.state)


def test_an_application_executes_and_meters_the_contracts_that_it_is_given():
    world = World(rules=3)
    world.application = HealthApplication(three.CONTRACTS)
    assert world.grant() == Code.OK
    _, transactions = world.batch(world.signed(TAL, ContractCall("cases", hash32("program"), "ask", 77, b"")))
    assert steps_of(world.application, transactions) == 77


def test_the_ledger_learns_an_organisations_name_and_whether_it_is_suspended():
    world = World()
    assert world.submit(BERG, OrganisationSuspend(id16("Tal")), cosigners=[SEE, WALD]) == Code.OK
    asked = [id16(name) for name in ("Berg", "Tal", "unknown")]
    assert [world.application.organisation_name(one, world.state) for one in asked] == ["Berg", "Tal", None]
    assert [world.application.is_suspended(one, world.state) for one in asked] == [False, True, False]


def test_a_registration_opens_an_account_only_as_the_first_operation_and_for_its_own_key():
    world = World()
    register, consent = registration("newcomer", "patient", "Berg"), world.consent()
    assert opens_account(world, "newcomer", register, consent)
    assert not opens_account(world, "newcomer", consent, register)
    assert not opens_account(world, "another", register)


def test_a_recovery_opens_an_account_only_with_enough_approvals():
    guarded = Guarded()
    assert opens_account(guarded.world, "new", guarded.asked("new", AUNT, BROTHER))
    with pytest.raises(Refused, match="E_THRESHOLD"):
        opens_account(guarded.world, "new", guarded.asked("new", AUNT))


def test_a_stranger_may_submit_a_freeze_only_alone_and_with_enough_approvals():
    world = Guarded().world
    until_ms = world.now_ms + HOUR_MS
    freeze = Freeze(PID, until_ms, approvals([AUNT, BROTHER], freeze_bytes(world.chain, PID, until_ms)))
    assert opens_account(world, "stranger", freeze)
    assert not opens_account(world, "stranger", freeze, world.consent())
    with pytest.raises(Refused, match="E_THRESHOLD"):
        opens_account(world, "stranger", replace(freeze, approvals=freeze.approvals[:1]))
