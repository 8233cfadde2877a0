"""How much of a chart a reader can see by the consents alone, through what, and what limits it."""

import pytest

from p2pledger.health.consent import evaluator
from p2pledger.health.consent.contracts import ActorOpening, PolicyException, actor_commit
from p2pledger.health.consent.reach import Reach, ReachQuery
from p2pledger.health.consent.restrictions import ChartPart
from p2pledger.health.consent.rule import ConsentRule
from p2pledger.health.policies.conditions import Condition
from tests.support.health.consent_examples import (
    HIM,
    HIS_CARD,
    HIV,
    HOSPITAL,
    HOSPITALS_CARD,
    ONE,
    OTHER,
    PSY,
    READER,
    SOMEBODY_ELSE,
    WITH_DEFAULT,
    WITHOUT_DEFAULT,
    grant,
    held,
    old_grant,
    permission,
    restriction,
)
from tests.support.ledger.ledger import hash32, id16

PERMITTED, RESTRICTED, GRANTED, DEFAULT = (id16("permission"),), (id16("restriction"),), (id16("grant"),), (None,)
LIMITS = [
    *((field, ONE, OTHER) for field in ("compartments", "classes", "records", "authors", "encounters")),
    ("months", (202401, 202403), (202404, 202406)),
]


def query(consents, setting=WITHOUT_DEFAULT, cards=(HIS_CARD, HOSPITALS_CARD)):
    return ReachQuery(ConsentRule.of(consents, cards), READER, "TREAT", setting)


def closing(**part):
    return restriction(parts=(ChartPart(**part),))


def listing(*parts, **terms):
    return permission(base="deny", exceptions=tuple(PolicyException(**one) for one in parts), **terms)


def test_the_default_policy_opens_all_normal_records_and_no_sensitive_ones():
    found = query(held(), WITH_DEFAULT)
    assert (found.normal(), found.sensitive()) == (Reach("all", DEFAULT), Reach("none"))


def test_a_limited_permission_does_not_narrow_another():
    consents = held(permission(), permission("limited", compartments=ONE))
    assert query(consents).normal() == Reach("all", (*PERMITTED, id16("limited")))


@pytest.mark.parametrize(("uses", "reach"), [(1, Reach("all", PERMITTED)), (2, Reach("none"))])
def test_a_permission_opens_nothing_once_it_is_used_up(uses, reach):
    assert query(held(permission(max_uses=2).stored(uses=uses))).normal() == reach


def test_a_permission_for_a_label_opens_all_normal_records_and_some_sensitive_ones():
    found = query(held(permission(labels=(PSY,))))
    assert (found.normal(), found.sensitive()) == (Reach("all", PERMITTED), Reach("some", PERMITTED))


@pytest.mark.parametrize(
    ("part", "extent"),
    [
        ({"actor_commits": HIM}, "all"),
        ({"compartments": ONE}, "some"),
        ({"actor_commits": SOMEBODY_ELSE}, "none"),
        ({"purposes": ("HRESCH",)}, "none"),
        ({"compartments": ()}, "none"),
        ({"classes": ()}, "none"),
    ],
)
def test_a_denying_base_opens_what_it_lists_for_this_reader_and_purpose(part, extent):
    assert query(held(listing(part))).normal().extent == extent


@pytest.mark.parametrize(("field", "limit", "other"), LIMITS)
def test_a_restriction_closes_as_much_of_a_permission_as_it_overlaps(field, limit, other):
    part = {field: limit}
    assert query(held(permission(), closing(**part))).normal() == Reach("some", PERMITTED, RESTRICTED)
    for limited in (permission(**part), listing(part), listing({}, **part)):
        assert query(held(limited, closing(**part))).normal() == Reach("none", (), RESTRICTED)
        assert query(held(limited, closing(**{field: other}))).normal() == Reach("some", PERMITTED)


@pytest.mark.parametrize(
    ("labels", "reach"),
    [
        (None, Reach("some", PERMITTED, RESTRICTED)),
        ((PSY,), Reach("none", (), RESTRICTED)),
        ((HIV,), Reach("some", PERMITTED)),
    ],
)
def test_a_restriction_on_a_label_closes_only_records_with_that_label(labels, reach):
    found = query(held(permission(labels=labels), closing(labels=(PSY,))))
    assert (found.normal(), found.sensitive()) == (Reach("all", PERMITTED), reach)


def test_conditions_are_listed_apart_from_what_closes_records():
    entries = (permission().conditional(), restriction("conditional", condition=Condition("window")))
    conditions = tuple(one.id for one in entries)
    assert query(held(*entries)).normal() == Reach("all", PERMITTED, (), conditions)
    assert query(held(*entries, closing(classes=ONE))).normal() == Reach("some", PERMITTED, RESTRICTED, conditions)


def test_what_a_consent_for_all_readers_leaves_open_is_not_credited_to_the_default_that_it_turns_off():
    assert query(held(grant(compartments=ONE)), WITH_DEFAULT).normal() == Reach("some", GRANTED, GRANTED)


@pytest.mark.parametrize(
    ("entry", "reach"),
    [
        (old_grant(), Reach("all", DEFAULT)),
        (old_grant(months=(202401, 202403)), Reach("some", DEFAULT, GRANTED)),
        (old_grant().revoked(), Reach("none", (), GRANTED)),
        (grant(base="deny", exceptions=(PolicyException(purposes=("HRESCH",)),)), Reach("none", (), GRANTED)),
    ],
)
def test_the_default_stays_on_for_what_a_merged_identity_opens_to_all_readers(entry, reach):
    assert query(held(merged=[entry]), WITH_DEFAULT).normal() == reach


@pytest.mark.parametrize(("named", "through"), [(HIM, PERMITTED + GRANTED), (HOSPITAL, GRANTED)])
def test_a_denying_paper_form_spares_what_it_lists_only_for_a_reader_who_shows_its_card(named, through):
    form = grant(base="deny", actor_commits=HIM, exceptions=(PolicyException(compartments=ONE),)).on_paper()
    assert query(held(permission(actor_commits=named), form)).normal() == Reach("some", through, GRANTED)


def test_permissions_are_listed_in_the_order_of_her_consents():
    entries = [permission(f"{place}", actor_commits=HIM if place in (1, 8) else SOMEBODY_ELSE) for place in range(9)]
    assert query(held(*entries)).normal().through == (id16("1"), id16("8"))


def test_a_card_is_not_tried_on_every_permission(monkeypatch):
    cards, tries = [ActorOpening(hash32(f"salt {number}"), "person", READER.did) for number in range(20)], []
    entries = [permission(one.salt.hex(), actor_commits=(actor_commit(one),)) for one in cards]
    is_named = evaluator.is_named
    monkeypatch.setattr(evaluator, "is_named", lambda *arguments: tries.append(1) or is_named(*arguments))
    assert len(query(held(*entries), cards=cards).normal().through) == len(cards)
    assert len(tries) <= 2 * len(cards)
