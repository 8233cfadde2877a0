"""Policies and conditions only narrow what consents allow (docs/develop/policies.md)."""

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from p2pledger.health import queries, state_keys
from p2pledger.health.access import log
from p2pledger.health.access.log_format import PatientLogs
from p2pledger.health.access.policy_notes import MARK, PolicyVerdict, split_note, with_note
from p2pledger.health.consent.contracts import ConsentRevoke, PolicyException, load_all
from p2pledger.health.consent.proxies import ProxyGrant, ProxyRevoke
from p2pledger.health.deployed.changes import Close, Retire
from p2pledger.health.identity.credentials import Group
from p2pledger.health.identity.personal_groups import personal_handle
from p2pledger.health.policies.conditions import Condition, ConsentGrantIf
from p2pledger.health.policies.hooks import RETIRED, result_of
from p2pledger.primitives.errors import Code
from p2pledger.wallet.enrolment import enrol_patients
from tests.support.health.enrolled import ANN, ANN_KEY, CUSTODIAN, TWIN
from tests.support.health.policy_world import ALWAYS, CHARTS, NEVER, ONCE, TWO_PHYSICIANS, WINDOW, Governed, requiring
from tests.support.health.world import ALLERGY, BERG, DAY_MS, DOCTOR, FOREVER_MS, NOTES, NURSE, TAL, account
from tests.support.ledger.ledger import HOUR_MS, hash32, id16, key

OK, DENIED = Code.OK, Code.E_POLICY
HIV = (id16("HIV"),)
FAULTY = requiring("1 // (access.records - 7) > 0")
FIRST, SECOND = sorted(("a", "b"), key=id16)
"""Names of consents, in the order in which they are tried."""


# The six rules


def test_a_fault_in_a_policy_denies() -> None:
    """I-17"""
    world = Governed()
    world.policy("faulty", FAULTY)
    assert (world.code(), world.said()) == (DENIED, [("faulty", "division by zero")])


def test_a_consent_whose_condition_fails_counts_as_used_up() -> None:
    """I-17: the default does not take over, another consent may allow, and the exceptions still deny."""
    world = Governed()
    world.template("never", NEVER)
    assert world.code() == OK
    assert world.grant_if(FIRST, "never", exceptions=(PolicyException(compartments=(NOTES,)),)) == OK
    assert world.code() == world.code(basis=id16(FIRST)) == DENIED
    assert world.submit(ANN_KEY, world.terms(SECOND)) == OK
    allowed = world.read()
    assert (allowed.decision, allowed.consent_id, world.release(allowed), world.said()) == (OK, id16(SECOND), OK, [])
    assert world.code(compartments=(NOTES,)) == Code.E_SCOPE


def test_a_revocation_does_not_hand_an_access_to_a_condition_that_was_never_asked() -> None:
    """I-17"""
    world = Governed()
    world.template("never", requiring("access.records < 0", "admits"))
    assert world.submit(ANN_KEY, world.terms(FIRST)) == world.grant_if(SECOND, "never") == OK
    access = world.read()
    assert world.release(access) == world.submit(ANN_KEY, ConsentRevoke(id16(FIRST), "withdrawn")) == OK
    assert world.release(access) == DENIED


def test_no_policy_applies_to_the_patient_a_proxy_or_an_emergency() -> None:
    """I-17"""
    world = Governed("all-normal")
    world.policy("never", NEVER)
    proxy = ProxyGrant(ANN, id16("nurse"), "attorney", ("read",), 0, FOREVER_MS, hash32("deed"))
    assert world.submit(ANN_KEY, proxy) == OK
    emergency = world.read(DOCTOR, purpose="BTG", reason_commit=hash32("reason"))
    exempt = [emergency, world.read(ANN_KEY, purpose="PATRQT"), world.read(purpose="PWATRNY")]
    assert [(one.basis, world.release(one)) for one in exempt] == [("btg", OK), ("owner", OK), ("proxy", OK)]
    assert world.submit(ANN_KEY, ProxyRevoke(ANN, id16("nurse"))) == world.paper(pid=TWIN) == OK
    assert world.release(exempt[2]) == world.code() == world.code(pid=TWIN) == DENIED


def test_a_new_policy_or_version_applies_to_new_accesses() -> None:
    """I-17"""
    world = Governed()
    earliest = world.read()
    world.policy("rule", requiring(f"access.time_ms < {world.now_ms + HOUR_MS}"))
    earlier = world.read()
    world.policy("rule", NEVER)
    assert (world.release(earliest), world.release(earlier), world.code()) == (OK, OK, DENIED)
    world.now_ms += HOUR_MS
    assert (world.release(earliest), world.release(earlier)) == (OK, DENIED)
    world.adopt("rule", Retire())
    assert world.release(earlier) == world.code() == OK


def test_the_log_names_all_policies_that_agreed_or_the_one_that_refused() -> None:
    """I-17"""
    world = Governed()
    assert world.code() == OK and world.lines()[-1].labels == ()
    world.policy("once", ONCE)
    world.template("always", ALWAYS)
    assert world.grant_if("c", "always") == OK
    assert (world.code(labels=HIV), world.said()) == (OK, [("always", None), ("once", None)])
    assert world.lines()[-1].sensitive_labels == HIV
    assert (world.code(), world.said()) == (DENIED, [("once", "only once")])
    name, lines, shared = state_keys.log_lines(ANN), log.lines(ANN, world.state), lambda data: data
    assert PatientLogs().unpack(name, 1, PatientLogs().pack(name, lines, shared), shared) == lines


# Around them


def test_a_reader_cannot_forge_a_note_or_make_the_log_unreadable() -> None:
    world = Governed()
    forged = world.request(pid=ANN, labels=with_note((), (PolicyVerdict("audit", 1),)))
    assert world.submit(DOCTOR, forged) == Code.E_FORMAT
    world.policy("always", ALWAYS)
    assert world.submit(ANN_KEY, world.terms("all")) == OK
    full = tuple(id16(str(number)) for number in range(64))
    assert world.code(labels=full) == OK and world.lines()[-1].labels == full
    assert split_note((MARK + b"\x80" * 12,)) == ((MARK + b"\x80" * 12,), ())


def test_the_longest_notes_fit_beside_32_labels_and_keep_their_bytes() -> None:
    for note in ((PolicyVerdict("n" * 32, 2**16),) * 9, (PolicyVerdict("n" * 32, 2**16, "r" * 200),)):
        assert split_note(with_note(HIV * 32, note)) == (HIV * 32, note)
    assert with_note((), (PolicyVerdict("a", 1, "no"),)) == (bytes.fromhex("7032706e9193a16101a26e6f80000000"),)


def test_only_an_allowed_access_is_counted_and_a_release_does_not_count_it_again() -> None:
    world = Governed()
    world.policy("once", ONCE)
    world.policy("small", requiring("access.records < 7"))
    assert world.code() == DENIED
    assert world.release(world.read(n_records=1)) == OK
    assert world.code(n_records=1) == DENIED


def test_only_the_reader_sees_a_refusal_and_it_expires_with_the_access() -> None:
    world = Governed()
    world.policy("never", NEVER)
    access_id = world.read().access_id
    row = state_keys.policy_result(access_id)
    assert result_of(access_id, world.state).refusal == PolicyVerdict("never", 1, "no")
    assert [queries.may_read_state(account(who), row, world.state) for who in ("nurse", "doctor")] == [True, False]
    world.now_ms += 8 * DAY_MS
    world.read()
    assert world.state.get(row) is None


def test_a_closed_template_keeps_its_consents_and_a_retired_one_ends_them() -> None:
    world = Governed()
    world.template("always", ALWAYS)
    world.policy("rule", ALWAYS)
    assert world.grant_if("c", "unknown") == world.grant_if("c", "rule") == Code.E_NOT_FOUND
    assert world.grant_if("c", "always", 1) == Code.E_FORMAT
    assert world.submit(NURSE, ConsentGrantIf(world.terms("c"), Condition("always"))) == Code.E_NOT_OWNER
    assert not load_all(ANN, world.state) and world.grant_if("c", "always") == OK
    world.adopt("always", Close())
    access = world.read()
    assert (world.grant_if("d", "always"), world.release(access)) == (Code.E_STATE, OK)
    world.adopt("always", Retire())
    assert (world.release(access), world.code(), world.said()) == (DENIED, DENIED, [("always", RETIRED)])


@pytest.mark.parametrize(("refusing", "expected"), [(3, OK), (4, DENIED)])
def test_a_request_asks_at_most_four_conditions(refusing: int, expected: Code) -> None:
    world = Governed()
    world.template("never", NEVER)
    world.template("always", ALWAYS)
    *others, last = sorted(map(str, range(refusing + 1)), key=id16)
    assert {world.grant_if(name, "never") for name in others} == {world.grant_if(last, "always")} == {OK}
    assert (world.code(), world.code(basis=id16(last))) == (expected, OK)


def test_a_condition_cannot_be_avoided_through_a_merged_duplicate() -> None:
    world = Governed()
    world.merged().template("never", NEVER)
    assert world.code(pid=TWIN) == world.grant_if("c", "never") == OK
    assert world.code(pid=TWIN) == Code.E_OBJECTION


# The examples


def test_an_emergency_physician_reads_the_allergies_for_24_hours() -> None:
    world = Governed("deny")
    world.template("window", WINDOW)
    assert world.grant_if("c", "window", 24, purposes=("ETREAT",), compartments=(ALLERGY,)) == OK
    world.now_ms += 100 * DAY_MS
    assert (world.code(purpose="ETREAT"), world.said()) == (DENIED, [("window", "only physicians may read")])
    access = world.read(DOCTOR, purpose="ETREAT")
    assert world.code(DOCTOR, purpose="ETREAT", compartments=(NOTES,)) == Code.E_SCOPE
    world.now_ms += 23 * HOUR_MS
    assert world.release(access) == world.code(DOCTOR, purpose="ETREAT") == OK
    world.now_ms += HOUR_MS
    assert world.release(access) == world.code(DOCTOR, purpose="ETREAT") == DENIED
    world.now_ms += 30 * DAY_MS
    assert world.code(DOCTOR, purpose="ETREAT") == OK != world.release(access)


def test_sensitive_records_need_two_different_physicians() -> None:
    world = Governed()
    world.policy("two", TWO_PHYSICIANS)
    weber = Group(personal_handle(id16("Tal"), hash32("Weber")), is_break_glass=False)
    for device in ("laptop", "tablet"):
        world.register(device, "practitioner", TAL, "Tal")
        assert world.credential(device, TAL, groups=(weber,)) == OK
    assert world.submit(ANN_KEY, world.terms("consent")) == world.code(DOCTOR) == OK
    for cosigners, expected in (([], DENIED), ([TAL, NURSE], DENIED), ([key("tablet")], DENIED), ([DOCTOR], OK)):
        request = world.request(str(world.height), key("laptop"), pid=ANN, labels=HIV)
        assert world.release(world.decided(request, key("laptop"), cosigners)) == expected


def test_a_reader_opens_three_charts_per_day_except_for_treatment() -> None:
    world, patients = Governed("all-normal"), [id16(str(number)) for number in range(4)]
    assert world.submit(BERG, enrol_patients(CUSTODIAN, patients)) == OK
    world.policy("charts", CHARTS)
    assert [world.code(pid=one, purpose="HRESCH") for one in (*patients, patients[0])] == [OK, OK, OK, DENIED, OK]
    assert world.code(pid=patients[3]) == world.code(DOCTOR, patients[3], purpose="HRESCH") == OK
    world.now_ms += DAY_MS
    assert world.code(pid=patients[3], purpose="HRESCH") == OK


# The property

SOURCES = (ALWAYS, NEVER, ONCE, FAULTY, TWO_PHYSICIANS, CHARTS, requiring('"nurse" in access.roles'))
_parts, _purposes = st.sampled_from([(ALLERGY,), (NOTES,), (ALLERGY, NOTES)]), st.sampled_from(["TREAT", "HRESCH"])
_terms = st.fixed_dictionaries(
    {},
    optional={
        "base": st.sampled_from(["permit", "deny"]),
        "purposes": st.tuples(_purposes),
        "compartments": _parts,
        "labels": st.just(()),
        "max_uses": st.just(1),
        "exceptions": _parts.map(lambda parts: (PolicyException(compartments=parts),)),
    },
)
_reads = st.fixed_dictionaries(
    {"reader": st.sampled_from([NURSE, DOCTOR])},
    optional={
        "pid": st.sampled_from([ANN, TWIN]),
        "purpose": _purposes,
        "compartments": _parts,
        "labels": st.just(HIV),
        "basis": st.sampled_from([None, id16("0"), id16("1")]),
    },
)


@pytest.mark.slow
@settings(max_examples=60, deadline=None)
@given(
    st.sampled_from(["deny", "basic-normal", "all-normal"]),
    st.lists(st.sampled_from(SOURCES), max_size=2),
    st.lists(st.tuples(_terms, st.sampled_from((None, *SOURCES))), min_size=1, max_size=5),
    st.lists(st.tuples(_reads, st.none() | st.integers(0, 9)), min_size=4, max_size=10),
)
def test_a_chain_with_policies_never_allows_more_than_the_same_chain_without(
    default: str, policies: list[str], consents: list[Any], steps: list[Any]
) -> None:
    """I-17. The plain chain gets only the allowed requests, so that both use up their consents at the same pace."""
    governed, plain = Governed(default).merged(), Governed(default).merged()
    for number, source in enumerate(policies):
        governed.policy(f"p{number}", source)
    for number, (changes, source) in enumerate(consents):
        terms = replace(plain.terms(str(number), **changes), valid_from_ms=0)
        if source is not None:
            governed.template(f"t{number}", source)
        grant = terms if source is None else ConsentGrantIf(terms, Condition(f"t{number}"))
        assert governed.submit(ANN_KEY, grant) == plain.submit(ANN_KEY, terms) == OK
    pairs = []
    for read, revoked in steps:
        if (access := governed.read(**read)).is_allowed:
            pairs.append((access, plain.read(**read)))
            assert pairs[-1][1].is_allowed
            if access.consent_id != pairs[-1][1].consent_id and any("max_uses" in one for one, _ in consents):
                return  # From here on the chains differ in which consent is used up, and not only in their policies.
        if revoked is not None:
            revoke = ConsentRevoke(id16(str(revoked)), "withdrawn")
            assert governed.submit(ANN_KEY, revoke) == plain.submit(ANN_KEY, revoke)
        assert all(plain.release(other) == OK for one, other in pairs if governed.release(one) == OK)
