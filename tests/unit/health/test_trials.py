"""F-50 to F-53: a study says beforehand what it measures, and whatever it says later stands beside that for ever."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from p2pledger.health import state_keys, trials
from p2pledger.health.protocol_versions import two
from p2pledger.health.registry import decode_event
from p2pledger.health.trials import (
    PHASES,
    AnalysisRun,
    DataCut,
    Design,
    Endpoint,
    StudyAdvance,
    StudyAmend,
    StudyChanged,
    StudyRegister,
    decode_cut,
    decode_run,
    decode_version,
    study_of,
)
from p2pledger.primitives.errors import Code
from tests.support.attack import Without
from tests.support.ledger.ledger import Ledger, founding_of, hash32, id16, key

SPONSOR, OTHER = key("Berg"), key("Tal")
STUDY = id16("study")
ENDPOINTS = tuple(
    sorted(
        (Endpoint(id16(name), role, hash32(name)) for name, role in (("pain", "primary"), ("sleep", "secondary"))),
        key=lambda one: one.outcome,
    )
)
DESIGN = Design(hash32("protocol"), hash32("plan"), ENDPOINTS)
AMENDED = replace(DESIGN, plan=hash32("another plan"))
CUT = DataCut(STUDY, hash32("rows"), 120, 40, 0)
RUN = AnalysisRun(STUDY, 1, hash32("code"), hash32("environment"), hash32("output"))


def amendment(design: Design = AMENDED) -> StudyAmend:
    return StudyAmend(STUDY, design, hash32("reason"), hash32("approval"))


@pytest.fixture
def ledger() -> Ledger:
    made = Ledger(two.RULES, founding_of(["Berg", "Tal", "See", "Wald"], rules=2))
    assert made.submit(SPONSOR, StudyRegister(STUDY, DESIGN)) == Code.OK
    return made


def enters(ledger: Ledger, *phases: trials.Phase) -> None:
    for phase in phases:
        assert ledger.submit(SPONSOR, StudyAdvance(STUDY, phase)) == Code.OK


def test_a_study_from_its_design_to_its_report(ledger: Ledger) -> None:
    """Each step is dated and has the phase in which it was made; late data and late changes, too."""
    assert ledger.submit(SPONSOR, CUT) == Code.E_WINDOW, "nobody is enrolled yet"
    enters(ledger, "enrolling")
    assert ledger.submit(SPONSOR, CUT) == Code.OK
    enters(ledger, "locked", "unblinded")
    assert ledger.submit(SPONSOR, amendment()) == Code.OK
    assert ledger.submit(SPONSOR, replace(CUT, root=hash32("late rows"))) == Code.OK
    assert ledger.submit(SPONSOR, replace(RUN, cut=2)) == Code.OK
    enters(ledger, "reported")
    for late in (CUT, RUN, amendment(DESIGN)):
        assert ledger.submit(SPONSOR, late) in (Code.E_STATE, Code.E_WINDOW)
    study, state = study_of(STUDY, ledger.state), ledger.state
    assert study == trials.Study(id16("Berg"), "reported", 2, 2, 1)
    version = decode_version(state.get(state_keys.study_version(STUDY, 2)) or b"")
    assert (version.design, version.phase, version.reason) == (AMENDED, "unblinded", hash32("reason"))
    cuts = [decode_cut(state.get(state_keys.data_cut(STUDY, number)) or b"") for number in (1, 2)]
    assert [one.phase for one in cuts] == ["enrolling", "unblinded"]
    assert decode_run(state.get(state_keys.analysis(STUDY, 1)) or b"").run.cut == 2


def test_what_is_refused(ledger: Ledger) -> None:
    """Others' studies, steps out of order, changes that change nothing."""
    assert ledger.submit(SPONSOR, StudyRegister(STUDY, DESIGN)) == Code.E_DUP
    turned = replace(DESIGN, endpoints=ENDPOINTS[::-1])
    assert ledger.submit(SPONSOR, StudyRegister(id16("another"), turned)) == Code.E_FORMAT
    assert ledger.submit(SPONSOR, amendment(turned)) == Code.E_FORMAT
    assert ledger.submit(SPONSOR, amendment(DESIGN)) == Code.E_DUP
    assert ledger.submit(SPONSOR, StudyAdvance(STUDY, "locked")) == Code.E_STATE
    assert ledger.submit(SPONSOR, StudyAdvance(STUDY, "registered")) == Code.E_STATE
    assert ledger.submit(SPONSOR, StudyAdvance(id16("unknown"), "enrolling")) == Code.E_NOT_FOUND
    assert ledger.submit(SPONSOR, RUN) == Code.E_NOT_FOUND, "there is no data yet"
    enters(ledger, "enrolling")
    assert ledger.submit(SPONSOR, replace(CUT, participants=0)) == Code.E_FORMAT
    for operation in (amendment(), StudyAdvance(STUDY, "locked"), CUT, RUN):
        assert ledger.submit(OTHER, operation) == Code.E_ROLE


@pytest.mark.slow
@given(st.lists(st.sampled_from([*(StudyAdvance(STUDY, phase) for phase in PHASES), amendment(), CUT, RUN])))
@settings(max_examples=50)
def test_nothing_that_was_said_ever_goes(steps: list[object]) -> None:
    """I-14: whatever a sponsor tries, versions, cuts and analyses only grow, and are counted."""
    ledger = Ledger(two.RULES, founding_of(["Berg", "Tal", "See", "Wald"], rules=2))
    assert ledger.submit(SPONSOR, StudyRegister(STUDY, DESIGN)) == Code.OK
    written: dict[bytes, bytes] = {}
    for step in steps:
        ledger.submit(SPONSOR, step)
        now = {
            key: data
            for prefix in (state_keys.STUDY_VERSION, state_keys.DATA_CUT, state_keys.ANALYSIS)
            for key, data in ledger.state.scan(prefix)
        }
        assert written.items() <= now.items()
        study = study_of(STUDY, ledger.state)
        assert study is not None
        assert len(now) == study.versions + study.cuts + study.analyses
        written = now


@pytest.mark.attack("T114")
def test_a_rival_amends_nobody_s_study(ledger: Ledger, without: Without) -> None:
    """Without the rule any member could add an outcome switch to a study that it dislikes."""
    with without(trials._own_study, "raise Refused(Code.E_ROLE)"):
        assert ledger.submit(OTHER, amendment()) == Code.OK
    assert ledger.submit(OTHER, amendment(DESIGN)) == Code.E_ROLE


def test_each_step_is_announced_with_its_phase_and_number() -> None:
    ledger = Ledger(two.RULES, founding_of(["Berg", "Tal", "See", "Wald"], rules=2))
    for operation, *announced in (
        (StudyRegister(STUDY, DESIGN), "registered", "registered", 1),
        (amendment(), "registered", "amended", 2),
        (StudyAdvance(STUDY, "enrolling"), "enrolling", "advanced", 2),
        (CUT, "enrolling", "cut", 1),
        (RUN, "enrolling", "analysed", 1),
    ):
        (event,) = ledger.run(ledger.signed(SPONSOR, operation)).receipts[0].events
        assert decode_event(event) == StudyChanged(STUDY, id16("Berg"), *announced)


def test_a_design_names_an_outcome_only_once(ledger: Ledger) -> None:
    assert ledger.submit(SPONSOR, amendment(replace(DESIGN, endpoints=ENDPOINTS[:1] * 2))) == Code.E_FORMAT
