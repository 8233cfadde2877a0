"""Which consents the chain stores, how much room they have, and what a frozen key cannot sign."""

import pytest
from msgspec.structs import replace

from p2pledger.health.consent.blocks import BLOCK_MARK, public_commit
from p2pledger.health.consent.contracts import (
    ConsentRevoke,
    ConsentTotals,
    PolicyException,
    consent_totals_of,
    load,
    load_all,
)
from p2pledger.health.consent.proxies import ProxyGrant, is_frozen_key
from p2pledger.health.consent.restrictions import ChartPart, DefaultRestore, encoded_details
from p2pledger.health.policies.conditions import Condition
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code
from tests.support.health.enrolled import ANN, ANN_KEY, TWIN
from tests.support.health.policy_world import ALWAYS, Governed
from tests.support.health.world import DOCTOR, FOREVER_MS, PATIENT, PID, World, account
from tests.support.ledger.ledger import HOUR_MS, hash32, id16, key
from tests.unit.health.consent.test_restrictions import restriction, upgraded
from tests.unit.health.identity.test_frozen_keys import Robbed

OK = Code.OK


def test_a_consent_with_an_empty_period_or_an_exclusion_of_nothing_is_refused():
    world = World()
    empty = [{"months": (202402, 202401)}, {"labels": ()}, {"classes": ()}, {"compartments": ()}]
    codes = [world.grant(exceptions=(PolicyException(**one),)) for one in empty]
    assert [*codes, world.grant(valid_from_ms=5, valid_to_ms=5)] == [Code.E_CONSENT_INCOMPLETE] * 5
    assert world.grant(base="deny", exceptions=(PolicyException(labels=()),)) == OK, "this lists the normal records"


def test_a_patient_can_have_exactly_as_many_consents_as_the_limit_says(monkeypatch):
    monkeypatch.setattr(limits, "CONSENTS_PER_PATIENT_MAX", 2)
    world = World()
    assert [world.grant(consent_id=id16(name)) for name in "abc"] == [OK, OK, Code.E_QUOTA]
    size = sum(len(encode(one)) for one in load_all(PID, world.state))
    assert consent_totals_of(PID, world.state) == ConsentTotals(2, size)


@pytest.mark.parametrize("limit", ["CONSENT_BYTES_PER_PATIENT_MAX", "STATE_VALUE_BYTES_MAX"])
def test_a_restriction_with_its_parts_must_fit_into_her_room_and_into_one_state_value(monkeypatch, limit):
    large = restriction(parts=(ChartPart(compartments=tuple(id16(f"{number}") for number in range(64))),))
    measured, world = World(rules=4), World(rules=4)
    assert measured.submit(PATIENT, large) == OK
    ((_, detail),) = encoded_details(PID, measured.state)
    size = len(detail) if limit == "STATE_VALUE_BYTES_MAX" else consent_totals_of(PID, measured.state).size
    for room, code in ((size - 1, Code.E_QUOTA), (size, OK)):
        monkeypatch.setattr(limits, limit, room)
        assert world.submit(PATIENT, large) == code


def test_a_restriction_can_be_about_a_single_month_and_is_listed_without_a_limit_on_uses():
    world = World(rules=4)
    assert world.submit(PATIENT, restriction(parts=(ChartPart(months=(202401, 202401)),))) == OK
    assert load(PID, id16("restriction"), world.state).terms.max_uses == 0


def test_a_restriction_that_has_expired_leaves_room_for_another_condition():
    world = upgraded(Governed())
    world.template("always", ALWAYS)
    *four, fifth = (replace(restriction(name, condition=Condition("always")), pid=ANN) for name in "abcde")
    ends_ms = world.now_ms + HOUR_MS
    assert world.submit(ANN_KEY, *(replace(one, valid_to_ms=ends_ms) for one in four)) == OK
    world.now_ms = ends_ms - 1_000
    assert (world.submit(ANN_KEY, fifth), world.submit(ANN_KEY, fifth)) == (Code.E_QUOTA, OK)


def test_a_denying_base_may_name_readers_if_it_lists_what_they_may_read_or_is_a_block():
    world = World(rules=4)
    assert world.grant(base="deny", exceptions=(PolicyException(labels=()),)) == OK
    in_public = (public_commit("person", id16("doctor")),)
    assert world.grant(consent_id=id16("block"), base="deny", actor_commits=in_public, doc_commit=BLOCK_MARK) == OK
    assert world.ask() == Code.E_OBJECTION


def test_a_consent_that_does_not_exist_cannot_be_revoked():
    assert World(rules=4).submit(PATIENT, ConsentRevoke(id16("nothing"), "withdrawn")) == Code.E_NOT_FOUND


@pytest.mark.parametrize("rules", [2, 3])
def test_an_access_id_is_used_only_once(rules):
    world = World(rules=rules)
    assert [world.submit(DOCTOR, world.request()) for _ in range(2)] == [OK, Code.E_DUP]


def test_while_she_is_frozen_neither_she_nor_her_proxy_consents_or_restores_the_default():
    world = Robbed().claimed()
    world.appoint("accomplice")
    assert world.submit(ANN_KEY, world.terms("old")) == OK
    upgraded(world).freeze()
    for sender, capacity in ((ANN_KEY, "patient"), (key("accomplice"), "proxy")):
        assert world.submit(sender, world.terms("new", capacity=capacity)) == Code.E_FROZEN
        assert world.submit(sender, DefaultRestore(id16("old"), capacity)) == Code.E_FROZEN
    frozen = [is_frozen_key(account(name), world.now_ms, world.state) for name in ("Ann", "accomplice", "Berg")]
    assert frozen == [True, False, False]


def test_a_frozen_key_restores_no_default_for_a_duplicate_that_it_has_claimed():
    world = Robbed().merged().claimed().claimed(TWIN)
    assert world.submit(ANN_KEY, world.terms("old", TWIN, capacity="proxy")) == OK
    assert upgraded(world).submit(ANN_KEY, world.terms("new", TWIN, capacity="proxy")) == OK
    world.freeze()
    assert {world.submit(ANN_KEY, DefaultRestore(id16(name), "proxy")) for name in ("old", "new")} == {Code.E_FROZEN}


def test_a_frozen_key_restores_no_default_as_somebody_elses_proxy():
    world = Robbed().claimed()
    assert world.submit(PATIENT, ProxyGrant(PID, ANN, "attorney", ("consent",), 0, FOREVER_MS, hash32("deed"))) == OK
    assert world.submit(PATIENT, world.terms("old", PID)) == OK
    restore = DefaultRestore(id16("old"), "proxy")
    assert upgraded(world).freeze().submit(ANN_KEY, restore) == Code.E_FROZEN
    world.now_ms += HOUR_MS
    assert world.submit(ANN_KEY, restore) == OK
