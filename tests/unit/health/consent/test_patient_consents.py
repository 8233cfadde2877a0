"""What a patient's consents say as a whole: whether a node must judge, and whose ban on breaking the glass holds."""

import pytest

from p2pledger.health.policies.conditions import Condition
from tests.support.health.consent_examples import (
    MERGED_AT,
    NOW_MS,
    block,
    grant,
    held,
    old_grant,
    permission,
    restriction,
)

CONDITIONAL = restriction("conditional", condition=Condition("window"))
BAN = grant("ban", btg="never")


@pytest.mark.parametrize(
    ("consents", "has_policies", "has_conditional_restrictions"),
    [
        (held(permission(), restriction()), False, False),
        (held(outage_rule="journal"), True, False),
        (held(permission().conditional(), restriction()), True, False),
        (held(permission().conditional().revoked()), False, False),
        (held(permission(), CONDITIONAL), True, True),
        (held(CONDITIONAL.revoked()), False, False),
        (held(merged=[CONDITIONAL]), True, True),
        (held(merged=[permission().conditional()]), False, False),
    ],
)
def test_a_condition_counts_until_it_is_revoked_and_only_a_restrictions_crosses_identities(
    consents, has_policies, has_conditional_restrictions
):
    assert consents.has_policies == has_policies
    assert consents.has_conditional_restrictions == has_conditional_restrictions


def test_consents_are_plain_without_paper_forms_merges_policies_and_blocks():
    others = [held(grant().on_paper()), held(grant(), merged=[]), held(grant().conditional()), held(grant(), block())]
    assert held(grant()).is_plain
    assert [one.is_plain for one in others] == [False] * 4


def test_paper_objections_and_forms_recorded_in_error_are_no_candidates():
    kept = [grant("a").revoked("error"), grant("b", base="deny"), grant("c").on_paper().revoked()]
    left_out = [grant("d").on_paper().revoked("error"), grant("e", base="deny").on_paper()]
    assert held(*kept, *left_out).candidates == [one.consent for one in kept]


def is_banned(*entries, merged=(BAN,), version=4):
    return bool(held(*entries, merged=merged, version=version).banning_break_glass(NOW_MS))


@pytest.mark.parametrize(
    ("entry", "bans"),
    [(BAN, True), (grant(btg="named"), True), (BAN.revoked(), False), (grant(), False)],
)
def test_a_merged_identity_limits_breaking_the_glass_while_such_a_consent_is_in_force(entry, bans):
    assert is_banned(merged=[entry]) == bans


@pytest.mark.parametrize("banned_at", [MERGED_AT - 5, MERGED_AT + 5])
def test_only_a_consent_after_both_the_ban_and_the_merge_ends_the_ban(banned_at):
    ban, both_at = [BAN.stored(granted=banned_at)], max(banned_at, MERGED_AT)
    early, simultaneous, later = (permission(f"at {at}").stored(granted=at) for at in (1, both_at, both_at + 1))
    assert is_banned(early, simultaneous, merged=ban)
    assert not is_banned(early, later, merged=ban)
    assert is_banned(early, later.revoked(), merged=ban)


@pytest.mark.parametrize(
    ("entry", "version", "ends_ban"),
    [
        (permission(labels=()), 4, True),
        (permission(capacity="proxy"), 4, True),
        (permission(capacity="proxy", labels=()), 4, False),
        (old_grant(capacity="proxy", labels=()), 3, True),
        (grant(base="deny"), 4, False),
        (old_grant(base="deny"), 3, True),
        (block(), 3, False),
        (old_grant().on_paper(), 3, False),
    ],
)
def test_which_later_consents_end_a_merged_identitys_ban(entry, version, ends_ban):
    assert is_banned(entry.stored(granted=MERGED_AT + 1), version=version) != ends_ban
