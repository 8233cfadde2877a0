"""Restrictions in the form that release 0.3.0 knows: its gateways must predict no more than the chain allows."""

import pytest

from p2pledger.health.consent import older_form
from p2pledger.health.consent.blocks import public_commit
from p2pledger.health.consent.contracts import PolicyException
from p2pledger.health.consent.restrictions import ChartPart, NamedReader
from p2pledger.health.enrolment import decisions
from p2pledger.health.policies.conditions import Condition
from p2pledger.primitives.errors import Code
from tests.support.health.consent_examples import (
    HIM,
    ONE,
    OTHER,
    READER,
    WITH_DEFAULT,
    block,
    grant,
    held,
    permission,
    request,
    restriction,
)
from tests.support.ledger.ledger import id16

PART = restriction("part", parts=(ChartPart(compartments=ONE),))
EXCLUDING = grant("excluding", exceptions=(PolicyException(compartments=ONE),))
LISTING = permission("listing", base="deny", exceptions=(PolicyException(),))


def test_the_parts_of_an_unrevoked_restriction_become_exceptions_and_nothing_else_changes():
    others = [permission(), restriction("whole chart"), PART.revoked()]
    first, *rest = older_form.with_exclusions(held(PART, *others))
    assert (first.terms.base, first.terms.exceptions) == ("permit", (PolicyException(compartments=ONE),))
    assert rest == [one.consent for one in others]


@pytest.mark.parametrize(
    "consents",
    [
        held(permission()),
        held(permission(), restriction().revoked()),
        held(permission(), block()),
        held(permission(), grant(compartments=ONE)),
        held(EXCLUDING),
        held(EXCLUDING, permission().revoked()),
        held(EXCLUDING, block()),
        held(EXCLUDING, permission(), version=3),
    ],
    ids=["permission", "lifted", "block", "default off", "alone", "beside an ended one", "beside a block", "version 3"],
)
def test_what_version_3_enforces_itself_is_passed_on_unchanged(consents):
    assert not older_form.is_beyond_version_three(consents)
    assert older_form.for_version_three(consents) == consents


@pytest.mark.parametrize(
    "consents",
    [
        held(permission(), restriction(readers=(NamedReader("person", READER.did),))),
        held(restriction(condition=Condition("window"))),
        held(restriction(against="default")),
        held(merged=[restriction(against="default")]),
        held(EXCLUDING, permission()),
        held(EXCLUDING, LISTING),
    ],
    ids=["named readers", "condition", "default off", "merged", "exclusion", "exclusion beside a list"],
)
def test_a_gateway_is_sent_to_the_node_for_what_no_paper_objection_can_say(consents):
    older = older_form.for_version_three(consents)
    assert older_form.is_beyond_version_three(consents)
    assert (older.outage_rule, older.consents, older.paper) == ("deny", consents.consents, frozenset())


@pytest.mark.parametrize(("entry", "elsewhere"), [(PART, Code.OK), (restriction(), Code.E_OBJECTION)])
def test_a_restriction_for_all_readers_holds_as_a_paper_objection_even_against_later_permissions(entry, elsewhere):
    older = older_form.for_version_three(held(entry, permission().stored(granted=99)))
    assert (older.outage_rule, older.enforces_restrictions, older.details) == (None, False, {})
    asked = [request(basis=id16("permission"), compartments=one) for one in (ONE, OTHER)]
    assert [decisions.decide(one, READER, older, WITH_DEFAULT).code for one in asked] == [Code.E_OBJECTION, elsewhere]


@pytest.mark.parametrize(
    ("consents", "outage_rule"),
    [
        (held(block()), "deny"),
        (held(merged=[block()]), "deny"),
        (held(block().revoked()), None),
        (held(block("person", public_commit("group", id16("personal group")))), None),
        (held(permission(actor_commits=HIM)), None),
    ],
)
def test_a_gateway_is_sent_to_the_node_while_a_block_may_name_a_group(consents, outage_rule):
    assert older_form.for_third_gateway(consents).outage_rule == outage_rule
