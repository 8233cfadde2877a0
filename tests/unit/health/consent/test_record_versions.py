"""Under rules 2 a permission for one reason opens what is restricted for it alone, and denials lose nothing."""

import pytest

from p2pledger.health.consent.contracts import ConsentRevoke, PolicyException
from p2pledger.health.consent.record_versions import explained
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code
from tests.support.health.charts import Chart
from tests.support.health.world import PATIENT, World
from tests.support.ledger.ledger import id16

R, PSY, HIV = id16("R"), id16("PSY"), id16("HIV")
FOR_PSYCHIATRY = (PSY, explained(R))


@pytest.fixture
def world() -> World:
    return World(rules=2)


def test_a_permission_for_one_reason_opens_what_is_restricted_for_it_alone(world: World) -> None:
    assert world.grant(labels=FOR_PSYCHIATRY) == Code.OK
    assert world.ask("psychiatry", labels=FOR_PSYCHIATRY) == Code.OK
    assert world.ask("for more, unnamed", labels=(PSY, R)) == Code.E_LABEL
    assert world.ask("for something unnamed", labels=(R,)) == Code.E_LABEL
    assert world.ask("for HIV, too", labels=(HIV, *FOR_PSYCHIATRY)) == Code.E_LABEL


def test_who_permits_all_that_is_sensitive_permits_it_with_every_reason(world: World) -> None:
    """A consent from the time of rules 1 does not shut what it has opened."""
    assert world.grant(labels=(PSY, R)) == Code.OK
    assert world.ask("explained", labels=FOR_PSYCHIATRY) == Code.OK
    assert world.ask("unnamed", labels=(PSY, R)) == Code.OK
    assert world.ask("for HIV, too", labels=(HIV, *FOR_PSYCHIATRY)) == Code.E_LABEL


def test_who_denies_all_that_is_sensitive_denies_it_with_every_reason(world: World) -> None:
    """Also in a consent that knows no explained labels, and whichever consent the reader names."""
    assert world.grant(exceptions=(PolicyException(labels=(R,)),)) == Code.OK
    assert world.grant(consent_id=id16("other")) == Code.OK
    for name, basis in (("by name", id16("consent")), ("any", None)):
        assert world.ask(name, basis=basis, labels=FOR_PSYCHIATRY) == Code.E_LABEL
    assert world.ask("the other", basis=id16("other"), labels=FOR_PSYCHIATRY) == Code.OK


def test_a_denial_that_came_later_ends_an_access() -> None:
    """Validators judge by it as the contract does."""
    chart = Chart(World(rules=2))
    assert chart.world.grant() == Code.OK
    request = chart.allow(0, basis=None, labels=FOR_PSYCHIATRY)
    assert chart.code(request) == Code.OK
    denial = chart.world.consent(consent_id=id16("denial"), exceptions=(PolicyException(labels=(R,)),))
    assert chart.world.submit(PATIENT, denial) == Code.OK
    assert chart.code(request) == Code.E_LABEL
    assert chart.world.submit(PATIENT, ConsentRevoke(id16("denial"), "withdrawn")) == Code.OK
    assert chart.code(request) == Code.OK


def test_a_limited_consent_stays_as_it_was_granted(world: World) -> None:
    """Counting a use writes it anew."""
    exceptions = (PolicyException(labels=(R,), purposes=("ETREAT",)),)
    assert world.grant(max_uses=2, exceptions=exceptions) == Code.OK
    assert world.ask(labels=FOR_PSYCHIATRY) == Code.OK
    (held,) = (data for key, data in world.state.scan(b"\x30"))
    assert encode(exceptions[0]) in held


def test_rules_1_decide_as_before() -> None:
    """There a label is what it is called."""
    world = World()
    assert world.grant(exceptions=(PolicyException(labels=(R,)),)) == Code.OK
    assert world.ask(labels=FOR_PSYCHIATRY) == Code.OK
