"""Confidential care for adolescents: what a limited proxy can read, pass on, see and undo."""

from datetime import UTC, datetime

import pytest
from msgspec.structs import replace

from p2pledger.client.patients import decode_consent_state, decode_consents
from p2pledger.health import queries, state_keys
from p2pledger.health.consent.blocks import ReaderBlock
from p2pledger.health.consent.contracts import (
    ConsentRevoke,
    PolicyException,
    actor_commit,
    consent_totals_of,
    decode_consent,
    load_all,
)
from p2pledger.health.consent.proxies import ProxyGrant, ProxyRevoke, proxy_of
from p2pledger.health.consent.proxy_consents import as_seen_by
from p2pledger.health.consent.proxy_contracts import permits_labels
from p2pledger.health.consent.proxy_limits import ProxyLimit, limited_from_ms, setting_of, starts_ms
from p2pledger.health.consent.proxy_rules import (
    ConfidentialAge,
    NoConfidentialAge,
    PolicyBinding,
    ProxyRuleVote,
    rules_of,
)
from p2pledger.health.consent.restrictions import ChartPart, DefaultRestore, PermissionGrant, Restrict
from p2pledger.health.deployed.changes import Retire
from p2pledger.health.enrolment.status import status_of
from p2pledger.health.identity.guardian_state import Freeze, GuardianSet, freeze_bytes, guardian_commit, sorted_commits
from p2pledger.health.policies.conditions import Condition, ConsentGrantIf
from p2pledger.health.records.erasure import EraseRequest
from p2pledger.health.wire.api import GetConsents
from p2pledger.health.wire.patient_api import GetConsentState, GetMergedConsents
from p2pledger.node.client_port.merged_consents import bare_consents, consent_state, merged_consents
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code
from tests.support.health.consent_examples import consent
from tests.support.health.enrolled import ANN, ANN_KEY, TWIN
from tests.support.health.guarded import AUNT, BROTHER, approvals, salt
from tests.support.health.policy_world import ALWAYS, NEVER, ONCE, Governed, requiring
from tests.support.health.world import BERG, DAY_MS, DOCTOR, FOREVER_MS, NURSE, SEE, TAL, WALD, account, opening
from tests.support.ledger.ledger import GENESIS_MS, HOUR_MS, hash32, id16, key
from tests.unit.health.consent.test_restrictions import upgraded

OK, MOTHER, FATHER, PSY = Code.OK, key("mother"), key("father"), (id16("psy"),)
FOURTEEN = ConfidentialAge(14, 18)


class Family(Governed):
    """Ann turns 14 in an hour. Her parents were registered under protocol version 3."""

    def __init__(self):
        super().__init__()
        self.birthday_ms = self.now_ms + HOUR_MS
        self.majority_ms = self.birthday_ms + 1_461 * DAY_MS
        for name in ("mother", "father"):
            self.register(name, "patient", BERG, "Berg")
            assert self.appoint(name) == OK

    def appoint(self, name, kind="parent", pid=ANN, **changes):
        powers = ("consent", "read", "erase")
        grant = ProxyGrant(pid, id16(name), kind, powers, 0, self.majority_ms, hash32("certificate"))
        return self.submit(BERG, replace(grant, **changes), cosigners=[TAL])

    def limit(self, name="mother", sensitive="withheld", pid=ANN):
        assert self.submit(BERG, ProxyLimit(pid, id16(name), sensitive), cosigners=[TAL]) == OK
        return self

    def vote(self, rule):
        assert [self.submit(member, ProxyRuleVote(rule)) for member in (BERG, TAL, SEE)] == [OK] * 3
        return self

    def reads(self, reader=MOTHER, **changes):
        return self.code(reader, purpose="FAMRQT", **changes)

    def for_her(self, name, **changes):
        return self.terms(name, capacity="proxy", valid_to_ms=self.majority_ms, **changes)

    def seen_by(self, name):
        """Return the ids of the consents and details that a node shows to somebody."""
        held = decode_consent_state(consent_state(account(name), GetConsentState(1, ANN), self.now_ms, self.state))
        bare = bare_consents(account(name), GetConsents(1, ANN), self.now_ms, self.state).consents
        assert list(map(decode_consent, bare)) == list(held.consents)
        return {one.terms.consent_id for one in held.consents} | set(held.details)


@pytest.fixture
def family():
    return upgraded(Family())


def test_a_limited_proxy_reads_only_normal_records(family):
    earlier = family.read(MOTHER, purpose="FAMRQT", labels=PSY)
    assert family.release(earlier) == OK
    family.limit()
    denied = family.read(MOTHER, purpose="PWATRNY", labels=PSY)
    assert (denied.decision, denied.basis, family.release(earlier)) == (Code.E_LABEL, "proxy", Code.E_LABEL)
    assert (
        family.reads() == family.reads(FATHER, labels=PSY) == family.code(ANN_KEY, purpose="PATRQT", labels=PSY) == OK
    )
    assert not queries.may_see_patient(account("mother"), ANN, family.state), "the access log shows labels"


def test_a_frozen_key_cannot_read_permit_or_erase_as_a_proxy(family):
    mother, guardians, until_ms = id16("mother"), (AUNT, BROTHER), family.now_ms + HOUR_MS
    commits = sorted_commits([guardian_commit(mother, salt(name), account(name)) for name in guardians])
    assert family.submit(MOTHER, GuardianSet(mother, 2, commits, 7 * DAY_MS, None, 0), family.for_her("earlier")) == OK
    assert family.submit(ANN_KEY, ReaderBlock(id16("hers"), ANN, "patient", "person", id16("doctor"), FOREVER_MS)) == OK
    allowed = family.read(MOTHER, purpose="FAMRQT")
    freeze = Freeze(mother, until_ms, approvals(guardians, freeze_bytes(family.chain, mother, until_ms)))
    assert family.submit(BERG, freeze) == OK
    erasure = EraseRequest(id16("erasure"), ANN, "proxy", hash32("records"), 1)
    codes = [family.reads(), family.submit(MOTHER, family.for_her("later")), family.submit(MOTHER, erasure)]
    assert [*codes, family.release(allowed)] == [Code.E_FROZEN] * 4
    lifting, closing = ConsentRevoke(id16("hers"), "withdrawn"), Restrict(id16("all"), ANN, "proxy", 0, until_ms)
    blocking = ReaderBlock(id16("block"), ANN, "proxy", "person", id16("nurse"), until_ms)
    assert [family.submit(MOTHER, one) for one in (lifting, closing, blocking)] == [Code.E_FROZEN] * 3
    assert family.reads(FATHER) == family.submit(MOTHER, ConsentRevoke(id16("earlier"), "withdrawn")) == OK
    family.now_ms = until_ms
    assert family.reads() == family.submit(MOTHER, family.for_her("later"), lifting) == OK


def test_only_whoever_appointed_a_proxy_decides_about_sensitive_records(family):
    include = ProxyLimit(ANN, id16("mother"), "included")
    codes = [family.submit(sender, include) for sender in (MOTHER, ANN_KEY, BERG)]
    assert codes == [Code.E_ROLE, Code.E_ROLE, Code.E_COSIGNERS]
    withhold = ProxyLimit(ANN, id16("nurse"), "withheld")
    assert family.submit(ANN_KEY, withhold) == Code.E_NOT_FOUND
    attorney = ProxyGrant(ANN, id16("nurse"), "attorney", ("read",), 0, FOREVER_MS, hash32("deed"))
    assert family.submit(ANN_KEY, attorney, withhold) == OK
    assert family.submit(BERG, replace(withhold, sensitive="default"), cosigners=[TAL]) == Code.E_NOT_OWNER
    assert family.reads(NURSE, labels=PSY) == Code.E_LABEL


def test_a_new_appointment_starts_from_the_default(family):
    family.vote(FOURTEEN).limit(sensitive="included").now_ms = family.birthday_ms
    assert family.reads(labels=PSY) == OK
    assert family.submit(MOTHER, ProxyRevoke(ANN, id16("mother"))) == family.appoint("mother") == OK
    assert family.reads(labels=PSY) == Code.E_LABEL


def test_the_age_limits_existing_parents_from_the_birthday_on(family):
    assert family.appoint("nurse", "guardian") == OK
    family.vote(FOURTEEN).now_ms = family.birthday_ms - 1_000
    last = family.read(MOTHER, purpose="FAMRQT", labels=PSY)
    assert last.is_allowed
    family.now_ms = family.birthday_ms
    assert family.release(last) == family.reads(labels=PSY) == Code.E_LABEL
    assert family.reads() == family.reads(NURSE, labels=PSY) == OK
    assert family.vote(NoConfidentialAge()).reads(labels=PSY) == OK


def test_a_limit_by_age_starts_on_the_birthday_and_withholding_holds_at_all_times(family):
    assert list(starts_ms(ANN, family.state)) == []
    family.vote(FOURTEEN).limit("father")
    assert list(starts_ms(ANN, family.state)) == [family.birthday_ms]
    mother, father = (proxy_of(ANN, id16(name), family.state) for name in ("mother", "father"))
    ended_early = replace(mother, terms=replace(mother.terms, valid_to_ms=DAY_MS))
    assert limited_from_ms(father, family.state) == limited_from_ms(ended_early, family.state) == 0


def test_the_default_setting_takes_no_room_in_the_state(family):
    assert setting_of(ANN, id16("mother"), family.limit().state) == "withheld"
    assert setting_of(ANN, id16("mother"), family.limit(sensitive="default").state) == "default"
    assert family.state.get(state_keys.proxy_limit(ANN, id16("mother"))) is None


def test_counting_back_is_never_late_and_at_most_a_day_early():
    for year in range(2024, 2028):
        for age in range(18):
            days = (datetime(year + 18, 6, 1, tzinfo=UTC) - datetime(year + age, 6, 1, tzinfo=UTC)).days
            assert ConfidentialAge(age, 18).before_majority_ms - days * DAY_MS in (0, DAY_MS)


def test_a_rule_needs_a_majority_for_the_same_value_within_two_weeks(family):
    def vote(member, rule=FOURTEEN):
        return family.submit(member, ProxyRuleVote(rule))

    assert (vote(MOTHER), vote(BERG, ConfidentialAge(18, 18))) == (Code.E_ROLE, Code.E_FORMAT)
    assert (vote(BERG, NoConfidentialAge()), vote(BERG, PolicyBinding("no", True))) == (Code.E_DUP, Code.E_NOT_FOUND)
    assert vote(BERG) == vote(BERG) == vote(TAL) == vote(SEE, ConfidentialAge(12, 18)) == OK
    assert vote(TAL, NoConfidentialAge()) == vote(WALD) == OK
    family.now_ms += limits.PROPOSAL_VOTE_MS + HOUR_MS
    assert vote(SEE) == vote(TAL) == OK and rules_of(family.state).age is None
    assert vote(BERG) == OK and (rules_of(family.state).age, rules_of(family.state).votes) == (FOURTEEN, ())


@pytest.mark.parametrize(
    "wrap", [lambda terms: terms, PermissionGrant, lambda terms: ConsentGrantIf(terms, Condition("always", ()))]
)
def test_a_limited_proxy_cannot_pass_on_sensitive_records(family, wrap):
    family.template("always", ALWAYS)
    assert family.submit(MOTHER, wrap(family.for_her("before", purposes=("HRESCH",)))) == OK
    earlier = family.read(purpose="HRESCH", labels=PSY)
    assert family.release(earlier) == OK
    family.limit()
    assert family.release(earlier) == family.code(purpose="HRESCH", labels=PSY) == Code.E_LABEL
    listing = {"base": "deny", "exceptions": (PolicyException(labels=PSY),)}
    for named in (family.for_her("named", labels=PSY), family.for_her("named", **listing)):
        assert family.submit(MOTHER, wrap(named)) == Code.E_CAPACITY
    assert family.submit(MOTHER, wrap(family.for_her("after")), ProxyRevoke(ANN, id16("mother"))) == OK
    assert (family.code(basis=id16("after")), family.code(labels=PSY)) == (OK, Code.E_PURPOSE)
    assert family.code(basis=id16("after"), labels=PSY) == Code.E_LABEL
    assert family.submit(FATHER, wrap(family.for_her("his"))) == family.code(labels=PSY) == OK


def test_a_consent_from_before_version_4_is_narrowed_if_a_limited_proxy_may_have_signed_it():
    family = Family()
    assert family.submit(FATHER, family.for_her("old")) == OK
    assert upgraded(family).code(labels=PSY) == OK
    assert (family.limit().code(labels=PSY), family.seen_by("mother")) == (Code.E_LABEL, set())
    assert family.limit("father").seen_by("mother") == {id16("old")}


@pytest.mark.parametrize(
    ("signer", "changes", "code"),
    [
        ("parent", {"kind": "attorney"}, Code.E_LABEL),
        ("guardian", {"kind": "guardian"}, Code.E_LABEL),
        ("parent", {"kind": "guardian"}, OK),
        ("guardian", {}, OK),
        ("parent", {"powers": ("read",)}, OK),
    ],
)
def test_only_a_proxy_with_the_power_and_the_capacity_may_have_signed_an_earlier_consent(signer, changes, code):
    family = Family()
    assert family.appoint("doctor", signer) == family.appoint("nurse", **changes) == OK
    old = replace(family.for_her("old"), capacity="guardian" if signer == "guardian" else "proxy")
    assert family.submit(DOCTOR, old) == OK
    assert upgraded(family).limit("nurse").code(labels=PSY) == code


@pytest.mark.parametrize(("shorter_ms", "code"), [(0, Code.E_LABEL), (1, OK)])
def test_a_proxy_cannot_have_signed_a_consent_that_outlasts_their_period(shorter_ms, code):
    family = Family()
    assert family.appoint("nurse", valid_to_ms=family.majority_ms - shorter_ms) == OK
    assert family.submit(FATHER, family.for_her("old")) == OK
    assert upgraded(family).limit("nurse").code(labels=PSY) == code


def test_a_limited_proxy_does_not_see_an_earlier_consent_of_a_proxy_whose_period_is_over():
    family = Family()
    assert family.appoint("nurse", valid_to_ms=family.birthday_ms) == OK
    assert family.submit(NURSE, replace(family.for_her("old"), valid_to_ms=family.birthday_ms)) == OK
    upgraded(family).limit().limit("father").now_ms = family.birthday_ms
    assert family.seen_by("mother") == set()


@pytest.mark.parametrize("changes", [{"powers": ("read",)}, {"kind": "guardian"}, {"valid_to_ms": GENESIS_MS + DAY_MS}])
def test_appointing_a_limited_proxy_anew_does_not_open_sensitive_records_through_an_earlier_consent(changes):
    family = Family()
    assert family.submit(MOTHER, family.for_her("old"), ProxyRevoke(ANN, id16("mother"))) == OK
    assert upgraded(family).appoint("mother", **changes) == OK
    family.limit().now_ms += DAY_MS
    assert (family.code(labels=PSY), family.code()) == (Code.E_LABEL, OK)


def test_a_proxy_who_was_appointed_anew_in_the_block_of_a_consent_may_have_signed_it():
    family = Family()
    reading = ProxyGrant(ANN, id16("mother"), "parent", ("read",), 0, family.majority_ms, hash32("certificate"))
    signing = family.signed(MOTHER, family.for_her("old"), ProxyRevoke(ANN, id16("mother")))
    block = family.run(signing, family.signed(BERG, reading, cosigners=[TAL]))
    assert [one.receipt.code for one in block.receipts] == [OK, OK]
    assert upgraded(family).limit().code(labels=PSY) == Code.E_LABEL


def test_what_a_proxy_may_have_signed_outlasts_any_number_of_appointments():
    family = Family()
    assert family.submit(MOTHER, family.for_her("old")) == OK
    upgraded(family)
    for _ in range(2):
        assert family.submit(MOTHER, ProxyRevoke(ANN, id16("mother"))) == OK
        assert family.appoint("mother", powers=("read",)) == OK
    assert family.limit().code(labels=PSY) == Code.E_LABEL


@pytest.mark.parametrize("powers", [("read",), ("consent", "read")])
def test_a_proxy_who_is_first_appointed_later_does_not_narrow_an_earlier_consent(powers):
    family = Family()
    assert family.submit(FATHER, family.for_her("old")) == OK
    upgraded(family)
    for _ in range(2):
        assert family.appoint("nurse", "attorney", powers=powers) == OK
        assert family.limit("nurse").code(labels=PSY) == OK
        assert family.submit(NURSE, ProxyRevoke(ANN, id16("nurse"))) == OK


@pytest.mark.parametrize(
    ("capacity", "powers", "code"),
    [
        ("patient", ("consent", "read"), OK),
        ("guardian", ("consent", "read"), OK),
        ("proxy", ("read",), OK),
        ("proxy", ("consent", "read"), Code.E_LABEL),
    ],
)
def test_a_later_proxy_narrows_only_a_paper_form_that_they_could_have_signed(family, capacity, powers, code):
    assert family.paper(pid=TWIN, capacity=capacity) == family.appoint("mother", pid=TWIN, powers=powers) == OK
    assert family.limit(pid=TWIN).code(NURSE, pid=TWIN, organisation=id16("Berg"), labels=PSY) == code


def test_the_state_says_which_proxy_signed_a_consent(family):
    assert family.submit(MOTHER, family.for_her("hers")) == family.submit(ANN_KEY, family.terms("own")) == OK
    signers = [family.state.get(state_keys.consent_signer(ANN, id16(name))) for name in ("hers", "own")]
    assert signers == [id16("mother"), None]


@pytest.mark.parametrize(
    ("labels", "listed", "names_labels"),
    [(None, [None, PSY], True), (PSY, [None], True), (None, [None, ()], False), (PSY, [], False)],
)
def test_a_denying_base_permits_the_labels_that_it_or_any_of_its_exceptions_names(labels, listed, names_labels):
    exceptions = tuple(PolicyException(labels=one) for one in listed)
    assert permits_labels(consent(base="deny", labels=labels, exceptions=exceptions).terms) == names_labels


def test_gateways_are_given_the_narrowed_consents(family):
    assert family.submit(MOTHER, family.for_her("hers")) == family.submit(ANN_KEY, family.terms("own")) == OK
    asked = (family.limit().now_ms, family.state)
    for held in (
        decode_consent_state(consent_state(account("Berg"), GetConsentState(1, ANN), *asked)),
        decode_consents(merged_consents(account("Berg"), GetMergedConsents(1, ANN), *asked)),
    ):
        assert {one.terms.consent_id: one.terms.labels for one in held.consents} == {
            id16("hers"): (),
            id16("own"): None,
        }


def test_a_limited_proxy_neither_sees_nor_undoes_what_she_has_signed():
    family = Family()
    assert family.submit(ANN_KEY, family.terms("old"), ConsentRevoke(id16("old"), "withdrawn")) == OK
    closed = Restrict(id16("closed"), ANN, "patient", 0, FOREVER_MS, parts=(ChartPart(labels=PSY),))
    assert upgraded(family).submit(ANN_KEY, closed, family.terms("therapy", labels=PSY)) == OK
    hers = {id16("old"), id16("closed"), id16("therapy")}
    assert family.seen_by("mother") == hers
    assert (family.limit().seen_by("mother"), family.seen_by("father"), family.seen_by("Ann")) == (set(), hers, hers)
    undoing = [
        *(ConsentRevoke(one, "withdrawn") for one in hers),
        PermissionGrant(family.for_her("around"), (id16("closed"),)),
        DefaultRestore(id16("old"), "proxy"),
    ]
    assert {family.submit(MOTHER, one) for one in undoing} == {Code.E_CAPACITY}


def test_a_limited_proxy_does_not_see_a_paper_form_even_if_a_proxy_signed_it(family):
    assert family.appoint("mother", pid=TWIN) == OK
    assert family.paper(pid=TWIN, capacity="proxy", valid_to_ms=family.majority_ms) == OK
    seen = as_seen_by(account("mother"), [TWIN], family.now_ms, family.limit(pid=TWIN).state)
    assert (load_all(TWIN, seen), status_of(TWIN, seen).paper, status_of(TWIN, seen).history) == ([], (), 0)


def test_a_limited_proxy_does_not_set_aside_a_restriction_of_a_merged_identity(family):
    assert family.merged().appoint("mother", pid=TWIN) == OK
    assert family.submit(ANN_KEY, Restrict(id16("closed"), ANN, "patient", 0, FOREVER_MS)) == OK
    around = PermissionGrant(family.for_her("around", pid=TWIN), (id16("closed"),))
    assert family.limit().submit(MOTHER, around) == Code.E_CAPACITY


def test_a_node_answers_a_limited_proxy_alike_with_and_without_hidden_consents():
    def answer(family):
        return consent_state(account("mother"), GetConsentState(1, ANN), family.now_ms, family.state)

    family = upgraded(Family()).limit()
    family.template("window", ALWAYS)
    assert family.submit(MOTHER, ConsentGrantIf(family.for_her("own"), Condition("window"))) == OK
    before = answer(family)
    assert family.grant_if("therapy", "window", labels=PSY) == OK
    status = replace(status_of(ANN, family.state), paper=(id16("therapy"),), history=9)  # As after a paper form.
    family.state.apply({state_keys.patient_status(ANN): encode(status)})
    assert answer(family) == before
    assert decode_consent_state(before).conditional == {id16("own")}


def test_a_limited_proxy_sees_and_revokes_their_own_entries(family):
    entries = (
        family.for_her("permission"),
        Restrict(id16("restriction"), ANN, "proxy", 0, family.majority_ms),
        ReaderBlock(id16("block"), ANN, "proxy", "person", id16("doctor"), family.majority_ms),
    )
    assert family.limit().submit(MOTHER, *entries) == family.submit(FATHER, family.for_her("his")) == OK
    assert family.seen_by("mother") == {one.consent_id for one in entries}
    assert family.submit(MOTHER, *(ConsentRevoke(one.consent_id, "withdrawn") for one in entries)) == OK


@pytest.mark.parametrize("pid", [ANN, TWIN], ids=["same identity", "merged identity"])
def test_a_limited_proxy_adds_nobody_to_those_whom_she_lets_break_the_glass(family, pid):
    friend, her_doctor = opening("person", id16("doctor")), opening("person", id16("her doctor"))

    def breaks_glass(shown):
        return family.code(DOCTOR, pid, purpose="BTG", reason_commit=hash32("why"), actor_opening=shown, labels=PSY)

    def shown_to_mother():
        return consent_state(account("mother"), GetConsentState(1, ANN), family.now_ms, family.state)

    named = family.for_her("named", btg="named", btg_commits=(actor_commit(friend),))
    assert family.merged().limit().submit(MOTHER, named) == OK
    assert (breaks_glass(friend), breaks_glass(None)) == (OK, Code.E_BTG_FORBIDDEN)
    before = shown_to_mother()
    assert family.submit(ANN_KEY, family.terms("own", btg="named", btg_commits=(actor_commit(her_doctor),))) == OK
    assert (breaks_glass(friend), shown_to_mother()) == (Code.E_BTG_FORBIDDEN, before)
    assert family.submit(ANN_KEY, ConsentRevoke(id16("own"), "withdrawn")) == OK
    assert (breaks_glass(friend), breaks_glass(None)) == (OK, Code.E_BTG_FORBIDDEN)


def test_only_her_own_list_voids_a_limited_proxys_list_and_nothing_else_that_the_proxy_signed(family):
    named = family.for_her("named", purposes=("HRESCH",), btg="named", btg_commits=(hash32("friend"),))
    assert family.limit().submit(MOTHER, named, family.for_her("plain")) == OK
    assert family.submit(ANN_KEY, family.terms("own", purposes=("HRESCH",))) == OK
    assert family.break_glass() == Code.E_BTG_FORBIDDEN
    hers = family.terms("her list", purposes=("HRESCH",), btg="named", btg_commits=(hash32("her doctor"),))
    assert family.submit(ANN_KEY, hers) == OK
    assert family.code(basis=id16("plain"), labels=PSY) == Code.E_LABEL


def test_a_limited_proxy_does_not_end_her_ban_on_breaking_the_glass_under_a_merged_identity(family):
    assert family.submit(ANN_KEY, family.terms("ban", btg="never")) == OK
    assert family.merged().limit().appoint("mother", pid=TWIN) == family.appoint("father", pid=TWIN) == OK
    assert family.submit(MOTHER, family.for_her("hers", pid=TWIN)) == OK
    assert family.break_glass(TWIN) == Code.E_BTG_FORBIDDEN
    assert family.submit(FATHER, family.for_her("his", pid=TWIN)) == family.break_glass(TWIN) == OK


@pytest.mark.parametrize(
    ("limit", "value"), [("CONSENTS_PER_PATIENT_MAX", 6), ("CONSENT_BYTES_PER_PATIENT_MAX", 1_500)]
)
def test_a_limited_proxy_leaves_her_room_for_consents_and_cannot_count_hers(monkeypatch, limit, value):
    monkeypatch.setattr(limits, limit, value)

    def fill(family):
        codes = [family.submit(MOTHER, family.for_her(f"filler {number}")) for number in range(8)]
        assert {*codes} == {OK, Code.E_QUOTA}
        assert family.submit(ANN_KEY, family.terms("therapy")) == OK
        return codes

    without, with_one = (upgraded(Family()).limit() for _ in range(2))
    assert with_one.submit(ANN_KEY, with_one.terms("own")) == OK
    assert fill(without) == fill(with_one)


@pytest.mark.parametrize(
    ("limit", "total"), [("CONSENTS_PER_PATIENT_MAX", "count"), ("CONSENT_BYTES_PER_PATIENT_MAX", "size")]
)
def test_limited_proxies_can_fill_exactly_half_of_her_room(monkeypatch, limit, total):
    measured, family = (upgraded(Family()).limit() for _ in range(2))
    entries = (family.for_her("named", actor_commits=(hash32("GP"),)), PermissionGrant(family.for_her("with detail")))
    assert measured.submit(MOTHER, *entries) == OK
    half = getattr(consent_totals_of(ANN, measured.state), total)
    for room, code in ((2 * half - 1, Code.E_QUOTA), (2 * half, OK)):
        monkeypatch.setattr(limits, limit, room)
        assert family.submit(MOTHER, *entries) == code


def test_a_proxy_who_is_not_limited_can_use_all_the_room_that_is_left(family, monkeypatch):
    monkeypatch.setattr(limits, "CONSENTS_PER_PATIENT_MAX", 4)
    assert family.submit(MOTHER, *map(family.for_her, "abc")) == OK
    assert [family.limit().submit(one, family.for_her("d")) for one in (MOTHER, FATHER)] == [Code.E_QUOTA, OK]


def test_a_limited_proxy_cannot_ask_for_an_erasure(family):
    request = EraseRequest(id16("erasure"), ANN, "proxy", hash32("records"), 1)
    assert (family.limit().submit(MOTHER, request), family.submit(FATHER, request)) == (Code.E_CAPACITY, OK)


def test_a_parent_on_the_staff_keeps_what_she_permits_and_cannot_permit_more(family):
    assert family.appoint("nurse") == OK
    assert family.limit("nurse").submit(NURSE, family.for_her("self", purposes=("FAMRQT",))) == OK
    assert family.reads(NURSE, labels=PSY) == Code.E_LABEL
    assert family.submit(ANN_KEY, family.terms("own", purposes=("FAMRQT",))) == OK
    assert family.read(NURSE, purpose="FAMRQT", labels=PSY).consent_id == id16("own")


def test_withholding_holds_for_merged_identities(family):
    assert family.merged().appoint("mother", pid=TWIN) == family.reads(pid=TWIN, labels=PSY) == OK
    assert family.limit().reads(pid=TWIN, labels=PSY) == Code.E_LABEL


def test_a_policy_binds_proxies_only_after_a_vote(family):
    family.policy("never", NEVER)
    assert family.reads() == OK
    assert family.vote(PolicyBinding("never", True)).reads() == Code.E_POLICY
    assert family.said() == [("never", "no")]
    assert family.code(ANN_KEY, purpose="PATRQT") == family.break_glass() == OK
    assert family.vote(PolicyBinding("never", False)).reads() == OK


def test_a_binding_policy_counts_and_holds_at_key_release(family):
    family.policy("once", ONCE)
    family.policy("window", requiring(f"len(access.roles) == 0 and access.time_ms < {family.birthday_ms}"))
    family.policy("never", NEVER)
    first = family.vote(PolicyBinding("once", True)).vote(PolicyBinding("window", True)).read(MOTHER, purpose="FAMRQT")
    assert (family.said(), family.release(first)) == ([("once", None), ("window", None)], OK)
    assert (family.reads(), family.said()) == (Code.E_POLICY, [("once", "only once")])
    family.now_ms = family.birthday_ms
    assert family.release(first) == Code.E_POLICY
    family.adopt("window", Retire())
    assert family.release(first) == OK


def test_nothing_binds_a_patient_who_has_claimed_her_duplicate(family):
    family.merged().claimed(TWIN).policy("never", NEVER)
    family.vote(PolicyBinding("never", True)).vote(FOURTEEN)
    assert family.submit(BERG, ProxyLimit(TWIN, ANN, "withheld"), cosigners=[TAL]) == Code.E_STATE
    assert family.reads(ANN_KEY, pid=TWIN, labels=PSY) == OK
