"""What policies and conditions are told, in which order they are asked, and what the chain keeps of their answers."""

import pytest

from p2pledger.contracts import Access
from p2pledger.health import state_keys
from p2pledger.health.consent.proxies import ProxyGrant, ProxyRevoke
from p2pledger.health.consent.proxy_rules import PolicyBinding, ProxyRuleVote
from p2pledger.health.consent.restrictions import PermissionGrant, Restrict
from p2pledger.health.policies import judge
from p2pledger.health.policies.conditions import Condition
from p2pledger.health.policies.hooks import Question, result_of
from p2pledger.primitives.errors import Code
from tests.support.health.enrolled import ANN, ANN_KEY, TWIN
from tests.support.health.policy_world import ALWAYS, NEVER, ONCE, Governed, deployment, requiring
from tests.support.health.world import BERG, FOREVER_MS, NURSE, SEE, TAL, account
from tests.support.ledger.ledger import hash32, id16
from tests.unit.health.consent.test_restrictions import upgraded

OK, DENIED = Code.OK, Code.E_POLICY
LIMIT = id16("limit")
ROLES = ("auditor", "claims", "clerk", "nurse", "paramedic", "pharmacist", "physician", "therapist")


def with_templates(**sources):
    world = upgraded(Governed())
    for name, source in sources.items():
        world.template(name, source)
    return world


def restrict(world, template, **fields):
    limit = Restrict(LIMIT, ANN, "patient", 0, FOREVER_MS, condition=Condition(template), **fields)
    assert world.submit(ANN_KEY, limit) == OK


def permit(world, name, template=None, pid=ANN):
    capacity = "patient" if pid == ANN else "proxy"
    terms = world.terms(name, pid, capacity=capacity)
    assert world.submit(ANN_KEY, PermissionGrant(terms, (), template and Condition(template))) == OK


def appoint_nurse(world):
    proxy = ProxyGrant(ANN, id16("nurse"), "attorney", ("read",), 0, FOREVER_MS, hash32("deed"))
    assert world.submit(ANN_KEY, proxy) == OK


def question(world, *cosigners):
    request = world.request(reader=NURSE, pid=ANN, organisation=id16("Berg"), basis=None, actor_opening=None)
    return Question(request, account("nurse"), world.now_ms, tuple(map(account, cosigners)))


# What a policy sees


def test_a_policy_sees_sorted_roles_and_the_deciding_consent():
    world = Governed()
    for name in ("nurse", "clerk"):
        assert {world.credential(name, BERG, role=role) for role in ROLES if role != name} == {OK}
    asked, consent = question(world, "clerk"), id16("consent")
    expected = Access(ANN, id16("nurse"), id16("Berg"), ROLES, ROLES, "TREAT", 7, False, consent, world.now_ms)
    assert asked.as_access(consent, world.state) == expected
    assert asked.as_access(None, world.state) == expected._replace(consent=bytes(16))


def test_a_reader_who_is_named_as_her_own_cosigner_has_no_colleague():
    world = Governed()
    assert question(world, "nurse").as_access(None, world.state).cosigner_roles == ()


def test_a_proxy_has_no_organisation_or_roles_even_if_she_is_staff():
    world = Governed()
    seen = question(world).as_proxy_access(world.state)
    assert (seen.reader, seen.organisation, seen.roles) == (id16("nurse"), bytes(16), ())


# Conditions


def test_the_condition_of_a_restriction_holds_for_a_merged_duplicate():
    world = with_templates(never=NEVER).merged()
    restrict(world, "never")
    assert (world.code(pid=TWIN), world.lines(TWIN)[-1].consent_id) == (DENIED, LIMIT)


@pytest.mark.parametrize(
    ("refusing", "is_restricted", "expected"), [(3, True, OK), (4, False, OK), (4, True, DENIED)], ids=str
)
def test_after_four_refusals_not_even_the_condition_of_a_merged_identity_is_asked(refusing, is_restricted, expected):
    world = with_templates(never=NEVER, always=ALWAYS).merged().claimed(TWIN)
    *conditional, plain = sorted(map(str, range(refusing + 1)), key=id16)
    for name in conditional:
        permit(world, name, "never", TWIN)
    permit(world, plain, pid=TWIN)
    if is_restricted:
        restrict(world, "always")
    assert world.code(pid=TWIN) == expected


def test_a_restriction_with_another_condition_than_its_permission_is_asked_and_named_in_the_log():
    world = with_templates(always=ALWAYS, never=NEVER)
    permit(world, "permission", "always")
    restrict(world, "never", made_with=id16("permission"))
    assert (world.code(basis=id16("permission")), world.said()) == (DENIED, [("never", "no")])


@pytest.mark.parametrize(
    ("made_with", "expected", "reason"), [(id16("permission"), OK, None), (None, DENIED, "only once")]
)
def test_a_template_counts_an_access_twice_unless_both_consents_were_made_together(made_with, expected, reason):
    world = with_templates(once=ONCE)
    permit(world, "permission", "once")
    restrict(world, "once", made_with=made_with)
    assert (world.code(basis=id16("permission")), world.said()) == (expected, [("once", reason)])


def test_the_condition_of_a_restriction_ends_an_access_that_it_has_admitted():
    world = with_templates()
    end_ms = world.now_ms + 60_000
    world.template("until", requiring(f"access.time_ms < {end_ms}"))
    restrict(world, "until")
    access = world.read()
    assert (world.release(access), world.state.get(state_keys.admitted_by(access.access_id, LIMIT))) == (OK, b"")
    world.now_ms = end_ms
    assert world.release(access) == DENIED


# Policies


def test_an_access_remembers_only_the_policies_that_must_be_asked_again():
    world = Governed()
    world.policy("admitting", requiring("access.records > 0", "admits"))
    assert world.state.get(state_keys.policy_result(world.read().access_id)) is None
    world.policy("holding", ALWAYS)
    assert result_of(world.read().access_id, world.state).holding == (("holding", world.deployment("holding").program),)


def test_every_policy_that_binds_proxies_must_agree():
    world = upgraded(Governed())
    appoint_nurse(world)
    for name, source in (("always", ALWAYS), ("never", NEVER)):
        world.policy(name, source)
        assert {world.submit(one, ProxyRuleVote(PolicyBinding(name, True))) for one in (BERG, TAL, SEE)} == {OK}
    assert (world.code(purpose="PWATRNY"), world.said()) == (DENIED, [("never", "no")])


def test_without_policies_a_former_proxy_keeps_an_access_that_she_may_have_as_staff():
    world = Governed("all-normal")
    appoint_nurse(world)
    access = world.read(purpose="PWATRNY")
    assert world.submit(ANN_KEY, ProxyRevoke(ANN, id16("nurse"))) == OK
    assert (access.basis, world.release(access)) == ("proxy", OK)


def test_the_strictest_policy_says_what_happens_during_an_outage():
    world = Governed()

    def during_outage():
        judgement = judge.decide(question(world), world.state)
        return judge.outage_rule(world.state), judge.needs_quorum(judgement, world.state)

    assert during_outage() == (None, False)
    world.adopt("lenient", deployment(ALWAYS, outage="journal"))
    assert during_outage() == ("journal", False)
    world.adopt("strict", deployment(ALWAYS, outage="deny"))
    assert during_outage() == ("deny", True)


# The log


def test_only_an_allowed_lease_leaves_its_compartments_out_of_the_log():
    world, compartments = Governed(), tuple(sorted(map(id16, "abc")))
    for number, (purpose, logged) in enumerate((("TREAT", ()), ("HRESCH", compartments))):
        lease = {"access_id": b"p2gl" + bytes([number]) * 12, "scope_commit": bytes(32)}
        world.read(purpose=purpose, compartments=compartments, **lease)
        assert world.lines()[-1].compartments == logged
