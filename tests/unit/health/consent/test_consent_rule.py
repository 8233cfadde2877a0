"""One example of each part of the rule of protocol version 4: what a consent denies, and how a denial is explained."""

import pytest

from p2pledger.health.consent.blocks import BLOCK_MARK, blocking
from p2pledger.health.consent.contracts import ConsentRevoke, PolicyException, role_handle
from p2pledger.health.consent.denials import could_widen, denials_of
from p2pledger.health.consent.evaluator import Decision
from p2pledger.health.consent.record_versions import explained
from p2pledger.health.consent.restrictions import RESTRICTION_MARK, ChartPart, NamedReader
from p2pledger.health.consent.rule import ConsentRule
from p2pledger.health.policies.conditions import Condition
from p2pledger.primitives.errors import Code
from tests.support.health.consent_examples import (
    HIM,
    HIS_CARD,
    HIV,
    NOW_MS,
    ONE,
    OTHER,
    PSY,
    READER,
    SOMEBODY_ELSE,
    WITH_DEFAULT,
    WITHOUT_DEFAULT,
    Entry,
    block,
    consent,
    grant,
    held,
    old_grant,
    permission,
    request,
    restriction,
)
from tests.support.health.world import ALLERGY
from tests.support.ledger.ledger import id16

OK, OBJECTION = Code.OK, Code.E_OBJECTION
BY_DEFAULT, NO_CONSENT = Decision(OK, "policy"), Decision(Code.E_NO_CONSENT, "none")
EVERYTHING, WINDOW = permission("everything"), Condition("window")
FOR_RESEARCH = (PolicyException(purposes=("HRESCH",)),)
JANUARY, FEBRUARY = (202401, 202401), (202402, 202402)
ONLY_JANUARY = grant(base="deny", exceptions=(PolicyException(months=JANUARY),))
BERG = id16("Berg")


def decide(consents, setting=WITH_DEFAULT, **asked):
    return ConsentRule.of(consents).decide(request(**asked), READER, setting)


def by_everything(consents, **asked):
    """Return the code of a request that relies on a permission for everything."""
    return decide(consents, basis=EVERYTHING.id, **asked).code


def keeps_default(consents, **asked):
    """Return whether nothing denies a request that relies on the default policy."""
    return ConsentRule.of(consents).objection(request(**asked), READER, NOW_MS, None) is None


def beside_everything(entry, where):
    """Return a permission for everything, with an entry that is signed, on paper or under a merged identity."""
    if where == "merged":
        return held(EVERYTHING, merged=[entry])
    return held(EVERYTHING, entry.on_paper() if where == "paper" else entry)


# Restrictions and blocks


@pytest.mark.parametrize(
    ("kind", "his", "not_his"),
    [("organisation", id16("Tal"), BERG), ("role", role_handle("physician"), role_handle("nurse"))],
)
def test_a_restriction_names_a_reader_by_organisation_or_role(kind, his, not_his):
    codes = [decide(held(restriction(readers=(NamedReader(kind, one),)))).code for one in (his, not_his)]
    assert codes == [OBJECTION, OK]


def test_a_restriction_on_a_label_leaves_other_records_open():
    consents = held(EVERYTHING, restriction(parts=(ChartPart(labels=(PSY,)),)))
    assert [by_everything(consents, labels=asked) for asked in ((PSY,), (HIV,), ())] == [OBJECTION, OK, OK]


def test_a_restriction_on_a_label_closes_all_sensitive_records_of_a_merged_identity():
    consents = held(EVERYTHING, merged=[restriction(parts=(ChartPart(labels=(PSY,)),))])
    assert [one.labels for one in denials_of(consents)] == ["any"]
    assert [by_everything(consents, labels=asked) for asked in ((HIV,), ())] == [OBJECTION, OK]


def test_a_restriction_whose_detail_is_missing_denies_everything_for_its_purposes():
    consents = held(Entry(restriction(purposes=("TREAT",), parts=(ChartPart(compartments=OTHER),)).consent))
    assert [decide(consents, purpose=one).code for one in ("TREAT", "HRESCH")] == [OBJECTION, OK]
    assert len(denials_of(consents)) == 1


def test_a_block_is_one_denial_of_the_whole_chart():
    assert [one.is_total for one in denials_of(held(block()))] == [True]


def test_only_a_denying_consent_with_the_mark_of_a_block_is_one():
    blocked = block().consent
    names = blocked.terms.actor_commits
    others = [consent(actor_commits=names, doc_commit=BLOCK_MARK), consent(base="deny", actor_commits=names)]
    assert (blocking(others, READER, NOW_MS), blocking([*others, blocked], READER, NOW_MS)) == (None, blocked)


@pytest.mark.parametrize("named", [HIM, (RESTRICTION_MARK,)])
def test_a_plain_consent_for_named_readers_denies_nothing(named):
    assert denials_of(held(old_grant(actor_commits=named, compartments=OTHER))) == []


def test_four_conditions_are_asked_and_with_more_the_request_is_denied():
    *four, fifth = (restriction(name, condition=WINDOW) for name in "abcde")
    assert decide(held(*four)) == Decision(OK, "policy", None, tuple(one.id for one in four))
    assert decide(held(*four, merged=[fifth])).code == OBJECTION


def test_a_condition_is_no_outright_objection():
    conditional, outright = restriction("conditional", condition=WINDOW), restriction("outright")
    assert keeps_default(held(conditional))
    assert ConsentRule.of(held(conditional, outright)).objection(request(), READER, NOW_MS, None).id == outright.id


# Consents that both permit and deny


@pytest.mark.parametrize(("where", "basis"), [("signed", "consent"), ("paper", "paper"), ("merged", "consent")])
def test_an_objection_holds_against_a_permission(where, basis):
    objection = grant(base="deny")
    assert decide(beside_everything(objection, where)) == Decision(OBJECTION, basis, objection.id)


def test_an_objection_to_some_records_leaves_the_others_to_the_default_policy():
    assert decide(held(grant(base="deny", compartments=OTHER))) == BY_DEFAULT


@pytest.mark.parametrize(
    ("labels", "where", "code"),
    [((PSY,), "signed", OK), ((), "signed", OBJECTION), ((PSY,), "paper", OBJECTION), ((PSY,), "merged", OBJECTION)],
)
def test_only_a_signed_objection_to_labels_leaves_normal_records_open(labels, where, code):
    consents = beside_everything(grant(base="deny", labels=labels), where)
    assert (by_everything(consents), by_everything(consents, labels=(PSY,))) == (code, OBJECTION)


@pytest.mark.parametrize(("where", "code"), [("signed", OK), ("paper", OBJECTION), ("merged", OBJECTION)])
def test_a_denying_base_with_exceptions_holds_against_permissions_unless_she_has_signed_it(where, code):
    consents = beside_everything(ONLY_JANUARY, where)
    assert [by_everything(consents, months=one) for one in (JANUARY, FEBRUARY)] == [OK, code]


def test_a_denying_base_with_exceptions_turns_the_default_off():
    assert not keeps_default(held(ONLY_JANUARY), months=FEBRUARY)


def test_what_a_merged_identity_permits_on_a_condition_stays_denied():
    """Nobody asks the conditions of another identity."""
    listing = grant(base="deny", exceptions=(PolicyException(),)).conditional()
    assert by_everything(beside_everything(listing, "merged")) == OBJECTION


@pytest.mark.parametrize(("where", "code"), [("signed", OK), ("paper", OBJECTION), ("merged", OBJECTION)])
def test_an_exclusion_is_about_the_readers_of_its_consent_only_if_she_has_signed_it(where, code):
    excluding = grant(actor_commits=SOMEBODY_ELSE, exceptions=(PolicyException(compartments=(ALLERGY,)),))
    assert by_everything(beside_everything(excluding, where)) == code


@pytest.mark.parametrize(
    "limit", [{"classes": ONE}, {"months": JANUARY}, {"records": ONE}, {"authors": ONE}, {"encounters": ONE}]
)
def test_a_consent_that_opens_some_records_to_all_turns_the_default_off_for_its_purposes(limit):
    consents = held(grant(**limit))
    assert not keeps_default(consents) and keeps_default(consents, purpose="HRESCH")


@pytest.mark.parametrize(("limit", "is_kept"), [({}, False), ({"compartments": OTHER}, True)])
def test_only_a_condition_on_the_whole_chart_turns_the_default_off_for_its_readers(limit, is_kept):
    consents = held(grant(actor_commits=HIM, **limit).conditional())
    assert keeps_default(consents, actor_opening=HIS_CARD) == is_kept
    assert keeps_default(consents)


@pytest.mark.parametrize(
    ("entry", "is_kept"),
    [
        (old_grant(), False),
        (grant(), True),
        (old_grant(actor_commits=HIM, exceptions=FOR_RESEARCH), True),
        (old_grant(base="deny").on_paper(), True),
    ],
    ids=["from before version 4", "from version 4", "for named readers", "a paper objection"],
)
def test_only_an_earlier_consent_for_all_readers_has_replaced_the_default_for_good(entry, is_kept):
    assert keeps_default(held(entry.revoked())) == is_kept


@pytest.mark.parametrize(
    ("limiting", "opening", "is_kept"),
    [
        (grant(compartments=OTHER), grant("wider"), True),
        (grant(compartments=OTHER), grant("wider").on_paper(), False),
        (grant(compartments=OTHER).on_paper(), grant("wider").on_paper(), True),
        (grant(compartments=OTHER), grant("wider", actor_commits=HIM), False),
    ],
    ids=["both signed", "paper against her signature", "both on paper", "for a named reader"],
)
def test_the_default_stays_on_for_what_another_consent_opens_to_all_readers(limiting, opening, is_kept):
    assert keeps_default(held(merged=[limiting, opening]), actor_opening=HIS_CARD) == is_kept


@pytest.mark.parametrize(
    ("entry", "reason", "widens"),
    [
        (permission(), "withdrawn", False),
        (permission(btg="never"), "withdrawn", True),
        (old_grant(), "error", False),
        (old_grant().on_paper(), "error", True),
    ],
)
def test_a_revocation_widens_access_only_if_it_ends_a_denial_or_a_ban(entry, reason, widens):
    consents = held(permission("another ban", btg="never"), entry)
    assert could_widen(ConsentRevoke(entry.id, reason), consents) == widens


# Permissions


@pytest.mark.parametrize(("only_for", "code"), [(None, OK), (READER.organisation, OK), (BERG, Code.E_NO_CONSENT)])
def test_a_paper_consent_permits_only_the_hospitals_own_staff_unless_the_members_have_voted(only_for, code):
    assert decide(held(grant().on_paper(), paper_only_for=only_for), WITHOUT_DEFAULT).code == code


def test_a_request_that_names_a_permission_does_not_fall_back_on_the_default():
    ended = permission().revoked()
    assert decide(held(ended), basis=ended.id) == Decision(Code.E_REVOKED, "consent", ended.id)


def test_a_permission_for_a_label_covers_its_implied_form():
    assert decide(held(permission(labels=(PSY,))), labels=(explained(PSY),)).code == OK


# The reason for a denial


@pytest.mark.parametrize(
    "entry",
    [
        permission(actor_commits=SOMEBODY_ELSE),
        grant(base="deny", purposes=("HRESCH",)),
        grant().on_paper().revoked("error"),
        restriction(against="default"),
        restriction(condition=WINDOW),
        restriction(parts=(ChartPart(labels=(PSY,)),)),
        restriction(parts=(ChartPart(compartments=(ALLERGY,)),)),
        grant(actor_commits=SOMEBODY_ELSE, compartments=(ALLERGY,), exceptions=(PolicyException(),)).on_paper(),
    ],
    ids=["card", "objection", "error", "default", "condition", "label", "part", "exclusion"],
)
def test_without_a_basis_only_a_restriction_that_closes_the_whole_chart_is_named(entry):
    assert decide(held(entry), WITHOUT_DEFAULT, labels=(PSY,)) == NO_CONSENT
    closed = decide(held(entry, restriction("closed")), WITHOUT_DEFAULT, labels=(PSY,))
    assert closed == Decision(OBJECTION, "consent", id16("closed"))


def test_a_denial_names_the_restriction_rather_than_a_permission_that_has_ended():
    assert decide(held(permission().revoked(), restriction())) == Decision(OBJECTION, "consent", id16("restriction"))


def test_a_denial_names_a_restriction_before_one_that_only_turns_the_default_off():
    assert decide(held(restriction("default off", against="default"), restriction())).consent_id == id16("restriction")


def test_a_denial_names_a_restriction_before_conditions_that_nobody_has_asked():
    four = (restriction(name, condition=WINDOW) for name in "abcd")
    assert decide(held(*four, restriction())).consent_id == id16("restriction")


def test_a_denial_names_what_stood_in_the_way_of_the_permission_rather_than_of_the_default():
    visit = restriction("visit", parts=(ChartPart(encounters=ONE),))
    assert decide(held(EVERYTHING, restriction("default off", against="default"), visit)).consent_id == visit.id


def test_a_denial_names_a_restriction_before_an_exclusion_whose_consent_has_only_some_of_the_records():
    excluding = grant(actor_commits=HIM, compartments=ONE, exceptions=(PolicyException(),))
    denied = decide(held(excluding, restriction()), compartments=ONE + OTHER, actor_opening=HIS_CARD)
    assert denied.consent_id == id16("restriction")
