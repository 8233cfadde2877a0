"""One example of each rule by which a single consent decides, and by which all do before protocol version 4."""

import pytest
from msgspec.structs import replace

from p2pledger.health.consent import evaluator
from p2pledger.health.consent.contracts import PolicyException
from p2pledger.health.consent.evaluator import EvaluationContext
from p2pledger.primitives.errors import Code
from tests.support.health.consent_examples import (
    END_MS,
    HIM,
    HIV,
    NOW_MS,
    ONE,
    OTHER,
    PSY,
    READER,
    SOMEBODY_ELSE,
    TWIN,
    WITHOUT_DEFAULT,
    consent,
    request,
)
from tests.support.ledger.ledger import hash32, id16

OK, SCOPE, LABEL = Code.OK, Code.E_SCOPE, Code.E_LABEL
SPRING = (202403, 202405)


def judge(stored, **asked):
    return evaluator.judge(stored, request(**asked), HIM[0], NOW_MS)


def decide(*consents, setting=WITHOUT_DEFAULT, **asked):
    return evaluator.decide(request(**asked), READER, consents, setting).code


@pytest.mark.parametrize(
    ("time_ms", "code"), [(NOW_MS - 1, Code.E_NOT_YET), (NOW_MS, OK), (END_MS - 1, OK), (END_MS, Code.E_EXPIRED)]
)
def test_a_period_includes_its_start_and_not_its_end(time_ms, code):
    stored = consent(valid_from_ms=NOW_MS)
    assert evaluator.judge(stored, request(), None, time_ms) == code
    assert stored.is_in_force(time_ms) == (code == OK)
    assert not replace(stored, revoked=2).is_in_force(time_ms)


def test_one_of_a_consents_purposes_must_cover_that_of_the_request():
    stored = consent(purposes=("TREAT", "HRESCH"))
    assert (judge(stored, purpose="BIORCH"), judge(stored, purpose="HPAYMT")) == (OK, Code.E_PURPOSE)


@pytest.mark.parametrize("field", ["classes", "records", "authors", "encounters"])
def test_a_limited_consent_covers_only_a_request_that_declares_nothing_else(field):
    stored = consent(**{field: ONE})
    assert [judge(stored, **{field: asked}) for asked in (ONE, OTHER, ONE + OTHER, ())] == [OK, SCOPE, SCOPE, SCOPE]


@pytest.mark.parametrize(
    ("months", "code"), [(SPRING, OK), ((202402, 202404), SCOPE), ((202404, 202406), SCOPE), (None, SCOPE)]
)
def test_all_requested_months_must_be_among_those_of_the_consent(months, code):
    assert judge(consent(months=SPRING), months=months) == code


def test_a_match_by_record_author_or_encounter_suffices():
    assert judge(consent(records=ONE, authors=ONE), records=OTHER, authors=ONE) == OK


@pytest.mark.parametrize("field", ["classes", "records", "authors", "encounters"])
def test_an_exclusion_denies_a_request_that_could_be_about_its_records(field):
    stored = consent(exceptions=(PolicyException(**{field: ONE}),))
    assert [judge(stored, **{field: asked}) for asked in (OTHER, ONE, ONE + OTHER, ())] == [OK, SCOPE, SCOPE, SCOPE]


@pytest.mark.parametrize(
    ("months", "code"),
    [((202401, 202402), OK), ((202401, 202403), SCOPE), ((202405, 202407), SCOPE), ((202406, 202407), OK)],
)
def test_an_exclusion_of_months_denies_a_request_that_shares_one(months, code):
    assert judge(consent(exceptions=(PolicyException(months=SPRING),)), months=months) == code


def test_an_exclusion_needs_only_one_of_its_lists_to_match():
    stored = consent(exceptions=(PolicyException(records=ONE, authors=ONE),))
    assert [judge(stored, records=OTHER, authors=authors) for authors in (ONE, OTHER)] == [SCOPE, OK]


def test_an_exclusion_of_a_reader_denies_nobody_else():
    codes = [judge(consent(exceptions=(PolicyException(actor_commits=who),))) for who in (HIM, SOMEBODY_ELSE)]
    assert codes == [SCOPE, OK]


@pytest.mark.parametrize(
    ("terms", "listed", "code"),
    [
        ({}, [], SCOPE),
        ({}, [{"labels": (PSY,)}], OK),
        ({}, [{"labels": (PSY, HIV)}], OK),
        ({}, [{"labels": (HIV,)}], LABEL),
        ({}, [{"compartments": OTHER}], SCOPE),
        ({}, [{"compartments": OTHER}, {"labels": ()}], LABEL),
        ({"labels": ()}, [{}], LABEL),
        ({"labels": ()}, [{"compartments": OTHER}], SCOPE),
    ],
)
def test_a_denying_base_permits_only_what_one_of_its_exceptions_lists(terms, listed, code):
    stored = consent(base="deny", exceptions=tuple(PolicyException(**one) for one in listed), **terms)
    assert judge(stored, labels=(PSY,)) == code


def test_the_scope_is_reported_before_a_label():
    by_label, by_scope = PolicyException(labels=(PSY,)), PolicyException()
    assert judge(consent(labels=(), exceptions=(by_scope,)), labels=(PSY,)) == SCOPE
    assert decide(consent(exceptions=(by_label, by_scope)), labels=(PSY,)) == SCOPE


@pytest.mark.parametrize(
    ("terms", "code"),
    [({}, SCOPE), ({"base": "deny"}, OK), ({"valid_to_ms": NOW_MS}, OK), ({"purposes": ("HRESCH",)}, OK)],
)
def test_an_exclusion_overrides_other_consents_while_it_is_in_force_and_for_its_purposes(terms, code):
    assert decide(consent("everything"), consent(exceptions=(PolicyException(),), **terms)) == code


@pytest.mark.parametrize(
    ("terms", "is_denied"),
    [
        ({"base": "deny"}, True),
        ({"base": "deny", "exceptions": (PolicyException(),)}, False),
        ({"exceptions": (PolicyException(),)}, True),
        ({"labels": ()}, False),
    ],
)
def test_not_permitting_is_not_the_same_as_denying(terms, is_denied):
    assert evaluator.denies(consent(**terms), request(labels=(PSY,)), None, NOW_MS) == is_denied


def test_the_consent_of_another_patient_permits_nothing():
    assert decide(consent(pid=TWIN)) == decide(consent(pid=TWIN), basis=id16("consent")) == Code.E_NO_CONSENT


def test_after_a_death_the_widest_default_policy_permits_only_the_affairs_of_the_deceased():
    setting = EvaluationContext("all-normal", NOW_MS, is_deceased=True)
    assert [decide(setting=setting, purpose=one) for one in ("HDECD", "TREAT")] == [OK, Code.E_NO_CONSENT]


def test_breaking_the_glass_opens_at_most_256_records():
    codes = [decide(purpose="BTG", reason_commit=hash32("why"), n_records=count) for count in (256, 257)]
    assert codes == [OK, Code.E_BTG_FORBIDDEN]


@pytest.mark.parametrize(("btg", "code"), [("named", Code.E_BTG_FORBIDDEN), ("policy", OK)])
def test_a_list_limits_breaking_the_glass_only_if_the_consent_says_so(btg, code):
    assert decide(consent(btg=btg, btg_commits=SOMEBODY_ELSE), purpose="BTG", reason_commit=hash32("why")) == code
