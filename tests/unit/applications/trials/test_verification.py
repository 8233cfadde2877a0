"""F-52 and F-53: a report is verified offline with its study's folder, and each kind of outcome switch is named."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from p2pledger.applications.trials.design import DesignVersion, document_hash, read_design
from p2pledger.applications.trials.report_check import read_report, switches
from p2pledger.applications.trials.row_proofs import write_row_proofs
from p2pledger.applications.trials.rows import Row, read_rows_of
from p2pledger.applications.trials.study_folder import StudyFolder, code_hash
from p2pledger.applications.trials.verification import StudyOriginals, StudyVerdict, verify_study
from p2pledger.health.trials import DataCut
from p2pledger.primitives.errors import InvalidInput, ProofError
from tests.support.health.sponsor import FALLS, PAIN, SLEEP, STUDY, Sponsor, report

pytestmark = pytest.mark.slow


@pytest.fixture
def sponsor(tmp_path: Path) -> Sponsor:
    """With data, and nobody unblinded yet."""
    made = Sponsor(tmp_path)
    made.enter("enrolling")
    made.collect()
    made.enter("locked")
    return made


def finished(sponsor: Sponsor, *late: dict[str, str]) -> None:
    """Unblinded, amended with what is `late`, analysed and reported."""
    sponsor.enter("unblinded")
    if late:
        sponsor.amend(*late)
    sponsor.analyse()
    sponsor.enter("reported")
    sponsor.prove()


def kinds(verdict: StudyVerdict) -> list[tuple[str, str]]:
    return sorted((one.kind, one.outcome) for one in verdict.findings)


def test_a_report_that_keeps_its_word(sponsor: Sponsor) -> None:
    """Every step from the rows to the number is there."""
    finished(sponsor)
    verdict = verify_study(sponsor.files, report(PAIN, SLEEP))
    assert (verdict.is_as_said, verdict.findings, verdict.analyses, verdict.unseen) == (True, (), 1, ())
    assert verdict.history.chain == sponsor.chain.chain


@pytest.mark.parametrize(
    ("reported", "found"),
    [
        ([PAIN], ("missing", "sleep")),
        ([PAIN, SLEEP, FALLS], ("undeclared", "falls")),
        ([PAIN, {**SLEEP, "role": "primary"}], ("other role", "sleep")),
        ([{**PAIN, "time": "6 weeks"}, SLEEP], ("other time", "pain")),
        ([{**PAIN, "measure": "share with half the pain"}, SLEEP], ("other measure", "pain")),
        ([{**PAIN, "population": "who took all doses"}, SLEEP], ("other population", "pain")),
    ],
)
def test_each_way_to_switch_outcomes(sponsor: Sponsor, reported: list[dict[str, Any]], found: tuple[str, str]) -> None:
    """The kinds that the COMPare project found in published trials."""
    finished(sponsor)
    verdict = verify_study(sponsor.files, report(*reported))
    assert (verdict.is_as_said, kinds(verdict)) == (False, [found])


def test_changes_in_time_are_open_and_late_ones_are_switches(sponsor: Sponsor) -> None:
    """What was amended before anybody knew who got what counts as the design; what came after does not."""
    sponsor.amend(PAIN, SLEEP, FALLS)
    finished(sponsor, {**PAIN, "time": "6 weeks"}, SLEEP, FALLS)
    assert kinds(verify_study(sponsor.files, report(PAIN, SLEEP, FALLS))) == [("amended", "falls")]
    late = verify_study(sponsor.files, report({**PAIN, "time": "6 weeks"}, SLEEP, FALLS))
    assert (late.is_as_said, kinds(late)) == (False, [("amended", "falls"), ("too late", "pain")])


def test_nothing_can_be_changed_afterwards(sponsor: Sponsor) -> None:
    """Neither a result, nor the output behind it, nor a row, nor the design, nor the chain's word."""
    finished(sponsor)
    better = {**PAIN, "result": {"difference": -21.2, "p": 0.03}}
    with pytest.raises(ProofError, match="differs from that of analysis 1"):
        verify_study(sponsor.files, report(better, SLEEP))
    papers = sponsor.files.papers
    for name, old, new, step in (
        ("run-1-output.json", "-11.2", "-21.2", "analysis 1"),
        ("cut-1.jsonl", "40", "41", "data cut 1"),
        ("design-1.json", "12 weeks", "6 weeks", "design 1: outcome 'pain'"),
        ("design-1.json", "Walking", "Running", "design 1: protocol, title"),
        ("design-1.json", '"details": {}', '"details": {"size": 80}', "design 1: protocol, title"),
        ("design-1.json", "study-design/2", "study-design/1", "design 1: protocol"),
    ):
        text = (papers / name).read_text()
        assert old in text
        (papers / name).write_text(text.replace(old, new))
        with pytest.raises(ProofError, match=step):
            verify_study(sponsor.files, report(PAIN, SLEEP))
        (papers / name).write_text(text)
    chain = json.loads((papers / "chain.json").read_text())
    for place in (len(chain["proofs"]) // 2, -20):
        digits = list(chain["proofs"])
        digits[place] = "0" if digits[place] != "0" else "1"
        (papers / "chain.json").write_text(json.dumps({**chain, "proofs": "".join(digits)}))
        with pytest.raises(ProofError):
            verify_study(sponsor.files, report(PAIN, SLEEP))


def test_a_report_is_compared_by_meaning(sponsor: Sponsor) -> None:
    finished(sponsor)
    typeset = {"id": "PAIN ", "role": "Primary", "time": "12\u00a0weeks", "result": {"p": 3e-2, "difference": "-11.20"}}
    assert verify_study(sponsor.files, report({**PAIN, **typeset}, SLEEP)).findings == ()
    assert kinds(verify_study(sponsor.files, report({**PAIN, **typeset}, PAIN, SLEEP))) == [("undeclared", "PAIN ")]


def test_additional_members_are_compared_or_said_to_be_unchecked(sponsor: Sponsor) -> None:
    sponsor.amend({**PAIN, "unit": "mm"}, SLEEP)
    finished(sponsor)
    amended = ("amended", "pain")
    assert kinds(verify_study(sponsor.files, report({**PAIN, "unit": "mm"}, SLEEP))) == [amended]
    switched = verify_study(sponsor.files, report({**PAIN, "unit": "cm"}, SLEEP))
    assert (switched.is_as_said, kinds(switched)) == (False, [amended, ("other measure", "pain")])
    verdict = verify_study(sponsor.files, json.dumps({**json.loads(report(PAIN, {**SLEEP, "p": 0.01})), "size": 80}))
    assert (verdict.is_as_said, kinds(verdict)) == (True, [amended, ("not covered", ""), ("not covered", "sleep")])


def test_every_member_of_a_design_is_committed(sponsor: Sponsor) -> None:
    outcome = {**PAIN, "unit": "mm"}
    design = {"title": "Walking", "protocol": "protocol.pdf", "plan": "plan.pdf", "size": 80, "outcomes": [outcome]}
    designs = [
        design,
        *({**design, name: "approval.pdf"} for name in design if name != "outcomes"),
        *({**design, "outcomes": [{**outcome, name: "secondary"}]} for name in outcome),
    ]
    papers = [read_design(sponsor.files.root, json.dumps(one), b"s" * 32) for one in designs]
    assert len({paper.committed(STUDY) for paper in papers}) == len(designs)
    assert [DesignVersion.load(paper.dump()) for paper in papers] == papers
    found = switches([("registered", papers[0]), ("unblinded", papers[4])], read_report(report(outcome)))
    assert [(one.kind, one.detail) for one in found] == [("too late", "'size' was changed after unblinding")]


@pytest.mark.parametrize(
    ("given", "words"),
    [([], "no rows"), ([Row("gone", {})], "has withdrawn"), ([Row("P1", {}), Row("P9", {})], "card")],
)
def test_a_refused_cut_leaves_no_rows_behind(tmp_path: Path, given: list[Row], words: str) -> None:
    files = StudyFolder(tmp_path)
    files.papers.mkdir()
    with pytest.raises(InvalidInput, match=words):
        files.commit_rows(1, given, frozenset({"gone"}), frozenset({"P1", "gone"}))
    assert files.rows(1) is None


def test_rows_may_stay_at_home(sponsor: Sponsor) -> None:
    """A journal gets the folder without patients' data, and the verdict says what it could not see."""
    finished(sponsor)
    (sponsor.files.papers / "cut-1.jsonl").unlink()
    assert verify_study(sponsor.files, report(PAIN, SLEEP)).unseen == (1,)


def test_what_is_no_report(sponsor: Sponsor) -> None:
    """It says which element is wrong."""
    finished(sponsor)
    for text, words in (
        ("{}", "no outcomes"),
        (report({**PAIN, "role": "main"}), "outcome 1: role"),
        (report({**PAIN, "analysis": 0}), "outcome 1: analysis"),
        (report(PAIN, PAIN), "same id"),
        ("[" * 100_000, "not a report"),
    ):
        with pytest.raises(InvalidInput, match=words):
            verify_study(sponsor.files, text)
    with pytest.raises(ProofError, match="analysis 2: the chain has 1"):
        verify_study(sponsor.files, report({**PAIN, "analysis": 2}))


def test_a_source_record_is_followed_to_the_report_without_the_others(sponsor: Sponsor) -> None:
    """F-51: with all rows at hand, and with the proof of one participant's alone."""
    files, source = sponsor.files, sponsor.files.root / "site.csv"
    source.write_text("record_id,pain\nP1,40\nP11,20\nP3,7\n")
    paper = files.commit_rows(2, read_rows_of(source), frozenset(), None)
    files.keep_cut(2, paper)
    sponsor._submit(DataCut(STUDY, paper.root, 3, 3, 0))
    sponsor.analyse(cut=2)
    sponsor.prove()

    def verdict(rows: str) -> StudyVerdict:
        source.write_text(f"record_id,pain\n{rows}\n")
        return verify_study(files, report(PAIN, SLEEP), StudyOriginals([source]))

    assert verdict("P3,7\nP1,40").traced == ("all 2 rows of site.csv are in data cut 2 (along with 1 other row)",)
    with pytest.raises(ProofError, match=r"1 of 2 rows .* starting with row 2"):
        verdict("P1,40\nP1,40")
    assert kinds(verdict("P1,40")) == [("after lock", "pain"), ("after lock", "sleep")]
    assert write_row_proofs(files, 2, ["P1", "P9"]) == {"P1"}
    for path in list(files.papers.glob("cut-*")):
        path.unlink()
    assert verdict("P1,40").is_as_said
    for other in ("P1,41", "P11,20"):
        with pytest.raises(ProofError, match="source: 1 of 1 row of"):
            verdict(other)
    shown = files.papers / "rows-2.json"
    shown.write_text(shown.read_text().replace('\\"40', '\\"41'))
    with pytest.raises(ProofError, match="data cut 2: row 1"):
        verdict("P1,41")


def test_programs_and_documents_are_those_of_the_study(sponsor: Sponsor) -> None:
    files, plan, other = sponsor.files, sponsor.files.root / "plan.pdf", sponsor.files.root / "approval.pdf"
    sponsor.analyse(code=code_hash([plan]), environment=document_hash(plan))
    sponsor.prove()
    given = StudyOriginals(code=[plan], environment=plan, documents=[plan])
    assert len(verify_study(files, report(PAIN, SLEEP), given).traced) == 3
    for wrong in (StudyOriginals(code=[other]), StudyOriginals(environment=other), StudyOriginals(documents=[other])):
        with pytest.raises(ProofError, match=r"analysis: none|design: no version"):
            verify_study(files, report(PAIN, SLEEP), wrong)
    files.keep_design(1, replace(files.design(1), approval=document_hash(other)))
    with pytest.raises(ProofError, match="its approval does not match"):
        verify_study(files, report(PAIN, SLEEP))


def test_a_plan_that_changes_after_the_unblinding_is_a_switch(sponsor: Sponsor) -> None:
    (sponsor.files.root / "plan.pdf").write_text("another test")
    finished(sponsor, PAIN, SLEEP)
    verdict = verify_study(sponsor.files, report(PAIN, SLEEP))
    assert kinds(verdict) == [("too late", "")] and not verdict.is_as_said
