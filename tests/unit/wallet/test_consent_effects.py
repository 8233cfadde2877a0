"""What a patient is told about her consents is what the chain then does."""

import cProfile
import dataclasses
import pstats
from random import Random

import pytest
from msgspec.structs import replace

from p2pledger.health.consent.blocks import ReaderBlock
from p2pledger.health.consent.contracts import ActorOpening, ConsentRevoke, PolicyException, actor_commit, role_handle
from p2pledger.health.consent.evaluator import EvaluationContext, Reader
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.purposes import covers
from p2pledger.health.consent.restrictions import ChartPart, NamedReader, PermissionGrant
from p2pledger.health.enrolment.decisions import consents_of
from p2pledger.health.identity.personal_groups import personal_handle
from p2pledger.health.policies.conditions import Condition
from p2pledger.wallet.consent_changes import applied
from p2pledger.wallet.consent_effects import Audience, Situation, effect_for, overview, preview, to_sign_again
from p2pledger.wallet.consent_entries import ConsentDocument, conversion_of, entries_of, older_entries_of
from tests.support.health.world import ALLERGY, DOCTOR, FOREVER_MS, NURSE, PID, opening
from tests.support.ledger.ledger import hash32, id16
from tests.unit.health.consent.test_restrictions import HIM, HOSPITAL, OTHER_VISIT, PSY, VISIT, Ward, restriction

PHYSICIAN = Reader(id16("doctor"), id16("Tal"), ("physician",), (), may_break_glass=False)
CLINICIANS = ("physician", "nurse", "pharmacist", "paramedic", "therapist")


@pytest.fixture(scope="module")
def terms():
    return Ward().terms


def situation(*operations, cards=(HIM, HOSPITAL), now_ms=None, staff=(PHYSICIAN,)):
    held = applied(PatientConsents(PID, [], enforces_restrictions=True), operations)
    return Situation(held, EvaluationContext("basic-normal", now_ms or FOREVER_MS // 2), cards, staff)


def lasting(terms, name, *named, **changes):
    return terms(name, *named, **{"valid_from_ms": 0, "valid_to_ms": FOREVER_MS, "purposes": ("TREAT",)} | changes)


def extents(effect):
    return effect.normal.extent, effect.sensitive.extent


def test_without_consents_the_default_policy_is_the_only_row():
    (row,) = overview(situation()).effects
    assert (row.audience, row.purposes, extents(row)) == (Audience(roles=CLINICIANS), ("TREAT",), ("all", "none"))
    assert row.through == (None,)


def test_an_excluded_doctor_has_a_row_of_his_own(terms):
    but_him = lasting(terms, "p", HOSPITAL, exceptions=(PolicyException(actor_commits=(actor_commit(HIM),)),))
    excluded, permission = entries_of(ConsentDocument(but_him, (HIM, HOSPITAL)))
    *_, hospital, him = overview(situation(excluded, permission)).effects
    assert (hospital.audience.organisation, extents(hospital)) == (id16("Tal"), ("all", "all"))
    assert (him.audience, extents(him)) == (Audience.of(PHYSICIAN), ("none", "none"))
    assert him.limited_by == (excluded.consent_id,)


def test_a_personal_group_is_listed_only_at_its_employer(terms):
    group = opening("group", personal_handle(id16("Tal"), b"weber".ljust(16)))
    now = situation(PermissionGrant(lasting(terms, "p", group)), cards=(group,))
    rows = overview(dataclasses.replace(now, organisations=[id16("Berg"), id16("Tal")])).effects
    assert {one.audience.organisation for one in rows if one.audience.reader} == {id16("Tal")}


def test_a_permission_without_its_card_is_shown_and_not_dropped(terms):
    found = overview(situation(PermissionGrant(lasting(terms, "p", HIM)), cards=()))
    assert found.missing_cards == (id16("p"),)
    assert {(one.audience.named_in, extents(one)) for one in found.effects[1:]} == {(id16("p"), ("all", "all"))}


def test_a_revocation_shows_what_stays_open_and_whom_to_restrict(terms):
    now = situation(PermissionGrant(lasting(terms, "his", HIM)), PermissionGrant(lasting(terms, "all", labels=())))
    found = preview(now, [ConsentRevoke(id16("his"), "withdrawn")])
    (change,), (left,) = found.changes, found.still_open
    assert (extents(change.before), extents(change.after)) == (("all", "all"), ("all", "none"))
    assert (left.through, left.audience.names) == ((id16("all"), None), (NamedReader("person", id16("doctor")),))


def test_a_narrow_permission_does_not_pass_for_a_restriction(terms):
    found = preview(situation(), [PermissionGrant(lasting(terms, "p", HIM, compartments=(ALLERGY,), labels=()))])
    assert found.changes == () and [one.through for one in found.still_open] == [(None,)]


@pytest.mark.parametrize("is_local", [False, True])
def test_a_condition_binds_the_default_policy_unless_it_is_local(terms, is_local):
    document = ConsentDocument(lasting(terms, "p", HIM), (HIM,), condition=Condition("t"), is_condition_local=is_local)
    found = preview(situation(), entries_of(document))
    after = found.changes[0].after
    assert (after.normal.otherwise, after.sensitive.otherwise) == ("all" if is_local else "none", "none")
    assert extents(after) == ("all", "all") and bool(found.still_open) == is_local


def test_a_restriction_in_the_way_of_a_new_permission_is_named(terms):
    now, permission = situation(restriction(parts=(ChartPart(labels=(PSY,)),))), lasting(terms, "p", HIM)
    assert preview(now, [PermissionGrant(permission)]).blocked_by == (id16("restriction"),)
    assert preview(now, [PermissionGrant(permission, (id16("restriction"),))]).blocked_by == ()


def test_a_future_consent_is_compared_at_its_start(terms):
    found = preview(situation(now_ms=5), [PermissionGrant(lasting(terms, "p", HIM, valid_from_ms=9, btg="never"))])
    assert (found.time_ms, len(found.changes), found.break_glass) == (9, 1, ("policy", "never"))


def calls_for_preview(terms, readers, change):
    """Count the calls of the rule's evaluator, for a patient who has a permission and a card for each reader."""
    cards = [ActorOpening(hash32(f"salt {at}"), "person", id16(name)) for at, name in enumerate(readers)]
    granted = [PermissionGrant(lasting(terms, f"p{at}", card)) for at, card in enumerate(cards)]
    now, profile = situation(*granted, cards=cards), cProfile.Profile()
    assert profile.runcall(preview, now, [change]).time_ms
    files = ("evaluator.py", "reach.py", "rule.py")
    return sum(calls for (file, _, _), (calls, *_) in pstats.Stats(profile).stats.items() if file.endswith(files))


def test_a_change_for_one_reader_evaluates_nobody_else(terms):
    few, many = (
        calls_for_preview(terms, [f"doctor {at}" for at in range(count)], ConsentRevoke(id16("p0"), "withdrawn"))
        for count in (2, 12)
    )
    assert many - few < few / 20


@pytest.mark.slow
@pytest.mark.parametrize("name", ["doctor {}", "the same doctor"])
def test_the_cost_of_a_change_for_everybody_grows_in_step_with_the_permissions(terms, name):
    first, second, third = (
        calls_for_preview(terms, [name.format(at) for at in range(count)], restriction("r", purposes=("TREAT",)))
        for count in (3, 6, 9)
    )
    assert third - second < 1.02 * (second - first)


def test_a_salted_exclusion_is_to_be_signed_again_until_it_is(terms):
    old = lasting(terms, "old", HOSPITAL, exceptions=(PolicyException(actor_commits=(actor_commit(HIM),)),))
    for_all = lasting(terms, "for all", exceptions=(PolicyException(encounters=(VISIT,)),))
    document = ConsentDocument(old, (HIM, HOSPITAL))
    block, _ = older_entries_of(document, has_blocks=True).operations
    held = situation(old, for_all, lasting(terms, "plain", HIM), block).held
    assert to_sign_again(held, 1) == (id16("old"),)
    (converted,) = conversion_of(document)
    assert converted.consent_id != block.consent_id and converted.readers == (NamedReader("person", id16("doctor")),)
    assert to_sign_again(applied(held, [converted]), 1) == ()


@pytest.mark.parametrize(
    "limits", [{"purposes": ("HRESCH",)}, {"encounters": (VISIT,)}, {"purposes": ("TREAT",)}], ids=str
)
def test_no_block_stands_in_for_a_narrower_exclusion(terms, limits):
    exception = PolicyException(actor_commits=(actor_commit(HIM),), **limits)
    old = lasting(terms, "old", HOSPITAL, purposes=("TREAT", "HRESCH"), exceptions=(exception,))
    found = older_entries_of(ConsentDocument(old, (HIM, HOSPITAL)), has_blocks=True)
    assert found.operations == (old,) and len(found.unenforced) == 1


def row_for(effects, reader, purpose):
    """Read an overview as its docstring says."""

    def matches(one):
        who = one.audience
        is_reader = who.reader in (None, NamedReader("person", reader.did))
        is_staff = who.organisation in (None, reader.organisation) and (not who.roles or reader.roles[0] in who.roles)
        return is_reader and is_staff and (not one.purposes or any(covers(own, purpose) for own in one.purposes))

    def precedence(one):
        return one.audience.reader is not None, one.audience.organisation is not None, purpose in one.purposes

    return max(filter(matches, effects), key=precedence, default=None)


def random_operation(chance, ward, name):
    purposes = tuple(chance.sample(["TREAT", "COC", "HRESCH"], chance.randint(1, 2)))
    lasting_ids = [one.terms.consent_id for one in consents_of(PID, ward.state).consents if one.revoked is None]
    readers = [NamedReader(one.kind, one.handle) for one in (HIM, HOSPITAL)] + [
        NamedReader("role", role_handle("nurse"))
    ]
    named = chance.sample([HIM, HOSPITAL], chance.randint(0, 1))
    permission = ward.terms(name, *named, purposes=purposes, labels=chance.choice([None, ()]))
    limits = {
        "readers": tuple(chance.sample(readers, chance.randint(0, 1))),
        "purposes": chance.choice([(), purposes]),
        "parts": chance.choice([(), (ChartPart(labels=(PSY,)),), (ChartPart(encounters=(VISIT,)),)]),
    }
    return chance.choice(
        [
            PermissionGrant(permission, tuple(chance.sample(lasting_ids, min(len(lasting_ids), 1)))),
            PermissionGrant(permission),
            replace(permission, exceptions=(PolicyException(encounters=(VISIT,)),), actor_commits=()),
            restriction(name, **limits, against=chance.choice(["everything", "default"])),
            ReaderBlock(id16(name), PID, "patient", "person", id16("doctor"), FOREVER_MS),
            *(ConsentRevoke(one, "withdrawn") for one in lasting_ids[:2]),
        ]
    )


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
def test_previews_and_overviews_agree_with_the_chain(seed):
    chance, ward = Random(seed), Ward()
    nurse = replace(PHYSICIAN, did=id16("nurse"), roles=("nurse",))

    def now():
        setting = EvaluationContext("basic-normal", ward.now_ms)
        return Situation(consents_of(PID, ward.state), setting, (HIM, HOSPITAL), [PHYSICIAN][: seed % 2])

    cases = [
        (key, who, why) for key, who in ((DOCTOR, PHYSICIAN), (NURSE, nurse)) for why in ("TREAT", "COC", "BIORCH")
    ]
    for step in range(5):
        before, operation = now(), random_operation(chance, ward, f"c{step}")
        changes = [one.after for one in preview(before, [operation]).changes]
        ward.sign(operation)
        rows = overview(now()).effects
        for _, reader, purpose in cases:
            old, new = (row_for(effect_for(one, reader), reader, purpose) for one in (before, now()))
            listed, foretold = row_for(rows, reader, purpose), row_for(changes, reader, purpose)
            assert (extents(listed) if listed else ("none", "none")) == extents(new)
            assert extents(foretold or old) == extents(new)
    for key, reader, purpose in chance.sample(cases, 2):
        told = row_for(effect_for(now(), reader), reader, purpose)
        for extent, labels in zip(extents(told), ((), (PSY,)), strict=True):
            allowed = {
                ward.gets_in(key, purpose=purpose, labels=labels, encounters=(one,)) for one in (VISIT, OTHER_VISIT)
            }
            assert extent == "some" or allowed == {extent == "all"}
