"""The rule of protocol version 4 on random histories, against its reference and a reader who tries everything."""

import os
import random
from collections import Counter
from dataclasses import dataclass, replace
from types import SimpleNamespace

import pytest

from p2pledger.health import state_keys
from p2pledger.health.consent import granting
from p2pledger.health.consent.evaluator import EvaluationContext
from p2pledger.health.consent.reach import ReachQuery
from p2pledger.health.consent.rule import ConsentRule, decide_unrestricted
from p2pledger.health.enrolment import decisions
from p2pledger.health.enrolment.decisions import decide
from p2pledger.health.enrolment.status import Merge, PatientStatus
from p2pledger.health.policies.conditions import Condition
from p2pledger.primitives.codec import encode
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import NOTHING
from tests.support.health import random_policies as policies
from tests.support.reference import restrictions as reference
from tests.unit.health.consent import consent_histories as histories

pytestmark = pytest.mark.slow

CASES = int(os.environ.get("CONSENT_CASES", "5000"))
"""`make consent-reference` asks for more."""
SEED = 20261229
SEARCHED = CASES // 5
"""The number of cases in which the reader tries every basis and card."""
ENOUGH = SEARCHED // 200


@dataclass
class Case:
    rng: random.Random
    entries: list
    duplicate: list
    """The entries of a merged identity."""
    request: dict
    reader: dict
    where: dict

    @property
    def setting(self):
        return EvaluationContext(self.where["policy"], self.where["now"], self.where["is_deceased"])

    def held(self, *more, version=4):
        def stored(entries):
            held = histories.held_of(entries, paper_opens=self.where["paper_opens"])
            return replace(held, enforces_restrictions=version >= 4)

        merged = [(1, replace(stored(self.duplicate), pid=policies._HANDLES["other"]))] if self.duplicate else []
        return replace(stored([*self.entries, *more]), merged=merged)

    def gets_in(self, held):
        reader = policies.reader_record(self.reader)
        ways = histories.every_way(self.request, self.reader, held)
        return any(not decide(one, reader, held, self.setting).code for one in ways)

    def next(self, kind):
        return histories.random_entry(self.rng, len(self.entries), kind)


def cases(seed, count=SEARCHED):
    rng = random.Random(SEED + seed)
    for _ in range(count):
        duplicate = histories.random_history(rng)[:2] if rng.random() < 0.25 else []
        duplicate = [one | {"id": one["id"] + 32, "pid": "other"} for one in duplicate]
        where = policies.random_setting(rng) | {"paper_opens": rng.random() < 0.7}
        request, reader = histories.random_request(rng), policies.random_reader(rng)
        yield Case(rng, histories.random_history(rng), duplicate, request, reader, where)


def test_the_rule_agrees_with_the_reference():
    """I-6"""
    seen = Counter()
    for case in cases(0, CASES):
        case.duplicate = []
        request, reader = policies.request_record(case.request), policies.reader_record(case.reader)
        decision = decide(request, reader, case.held(), case.setting)
        assert (not decision.code) == reference.is_allowed(case.request, case.reader, case.entries, case.where), case
        seen[policies.in_words(decision.code), decision.basis] += 1
    kinds = [("ALLOWED", "consent"), ("ALLOWED", "policy"), ("OBJECTION", "consent"), ("OBJECTION", "paper")]
    assert min(seen[one] for one in kinds) >= ENOUGH, seen


def rows_of(held, conditional):
    """Return the state of one identity. Those of its consents that are in `conditional` have a condition."""
    ids, merged = [one.terms.consent_id for one in held.consents], held.merged
    status = PatientStatus(paper=tuple(held.paper), merged=tuple(Merge(one.pid, height) for height, one in merged))
    rows = {state_keys.consent(held.pid, one.terms.consent_id): one for one in held.consents}
    rows |= {state_keys.consent_detail(held.pid, one): detail for one, detail in held.details.items()}
    rows[state_keys.conditions(held.pid)] = [(one, Condition("window")) for one in ids if one in conditional]
    return {key: encode(value) for key, value in (rows | {state_keys.patient_status(held.pid): status}).items()}


def test_the_cached_rule_for_one_basis_decides_like_that_for_all_consents(monkeypatch):
    """One state takes all histories in turn, so whatever stayed cached from the last one would show."""
    monkeypatch.setattr("p2pledger.state.memory.FREQUENT_USES", 1)
    monkeypatch.setattr(decisions, "require_patient", lambda *_: SimpleNamespace(organisation=policies._HANDLES["me"]))
    state, rows, seen = Overlay(NOTHING), {}, Counter()
    state.apply(granting.OPENING_WRITES)
    for case in cases(5, SEARCHED // 3):
        held, reader = case.held(case.next("permission")), policies.reader_record(case.reader)
        conditional = {
            one.terms.consent_id for who in held.identities for one in who.consents if case.rng.random() < 0.2
        }
        before, rows = rows, {key: row for one in held.identities for key, row in rows_of(one, conditional).items()}
        for key in sorted(before.keys() | rows.keys()):
            if before.get(key) != rows.get(key):
                state.apply({key: rows.get(key)})
        whole = ConsentRule.of(decisions.consents_of(held.pid, state))
        for request in histories.every_way(case.request, case.reader, held):
            rule = decisions._rule_for((held.pid, request.basis), state)
            decision = rule.decide(request, reader, case.setting)
            assert decision == whole.decide(request, reader, case.setting), case
            seen[not decision.code, len(rule.held.consents) < len(held.consents)] += 1
    assert len(seen) == 4 and min(seen.values()) >= ENOUGH, seen


def test_a_patient_with_a_few_simple_consents_is_judged_like_any_other(monkeypatch):
    """The whole rule is the oracle, for every history and for each of its consents alone."""
    monkeypatch.setattr(decisions, "require_patient", lambda *_: SimpleNamespace(organisation=policies._HANDLES["me"]))
    seen = Counter()
    for case in cases(6, SEARCHED // 6):
        history, reader = case.held(case.next("permission")), policies.reader_record(case.reader)
        for held in (history, *(replace(history, consents=[one], merged=()) for one in history.consents)):
            conditional = {one.terms.consent_id for one in held.consents if case.rng.random() < 0.1}
            state = Overlay(NOTHING)
            state.apply(
                {**granting.OPENING_WRITES, state_keys.consent_count(held.pid): encode((len(held.consents), 0))}
            )
            state.apply({key: row for one in held.identities for key, row in rows_of(one, conditional).items()})
            whole = ConsentRule.of(decisions.consents_of(held.pid, state))
            for request in histories.every_way(case.request, case.reader, held):
                permissions = decisions._unrestricted_consents(held.pid, request.basis, state)
                if permissions is not None:
                    decision = decide_unrestricted(permissions, request, reader, case.setting)
                    assert decision == whole.decide(request, reader, case.setting), case
                    seen[not decision.code, request.basis is None] += 1
    assert len(seen) == 4, seen


def test_granting_never_denies_and_restricting_never_allows():
    """I-7, whichever basis and card the reader picks."""
    changes = Counter()
    for case in cases(1):
        before = case.gets_in(case.held())
        granted, restricted = (case.gets_in(case.held(case.next(kind))) for kind in ("permission", "restriction"))
        assert restricted <= before <= granted, case
        changes.update(opened=granted > before, closed=restricted < before)
    assert min(changes.values()) >= ENOUGH, changes


def test_no_basis_or_card_gets_past_a_restriction_that_no_permission_lists():
    """I-7"""
    met = 0
    for case in cases(2):
        last = case.next("restriction") | {"against": "everything"}
        if reference.restricts(last, case.request, case.reader, case.where["now"]):
            assert not case.gets_in(case.held(last)), case
            met += case.gets_in(case.held())
    assert met >= ENOUGH


def test_the_upgrade_permits_nothing_new():
    narrowed = 0
    for case in cases(3):
        kinds = (case.rng.choice(histories.OLD_KINDS) for _ in range(case.rng.randint(1, 4)))
        case.entries = [histories.random_entry(case.rng, n, kind, is_old=True) for n, kind in enumerate(kinds)]
        case.duplicate = [one for one in case.duplicate if one["is_old"]]
        before, after = (case.gets_in(case.held(version=version)) for version in (3, 4))
        assert after <= before, case
        narrowed += after < before
    assert narrowed >= ENOUGH


def test_where_the_overview_says_all_or_none_every_request_agrees():
    seen = Counter()
    for case in cases(4):
        held, reader = case.held(), policies.reader_record(case.reader)
        rule = ConsentRule.of(held, [policies._opening(one) for one in policies.ACTORS])
        query = ReachQuery(rule, reader, case.request["purpose"], case.setting)
        extent = (query.sensitive() if case.request["labels"] else query.normal()).extent
        ways = histories.every_way(case.request, case.reader, held)
        gets_in = any(not rule.decide(one, reader, case.setting).code for one in ways)
        assert extent != ("none" if gets_in else "all"), case
        seen[extent] += 1
    assert min(seen[one] for one in ("all", "some", "none")) >= ENOUGH
