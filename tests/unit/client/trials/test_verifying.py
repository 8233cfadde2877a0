"""F-52 and F-53: a study's papers check its report offline, and each way to switch outcomes is named."""

import json
from pathlib import Path
from typing import Any

import pytest

from p2pledger.client.trials.verifying import StudyVerdict, verify_study
from p2pledger.primitives.errors import InvalidInput, ProofError
from tests.unit.client.trials.sponsor import FALLS, PAIN, SLEEP, Sponsor, report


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
    with pytest.raises(ProofError, match="another result than analysis 1"):
        verify_study(sponsor.files, report(better, SLEEP))
    papers = sponsor.files.papers
    for name, old, new, step in (
        ("run-1-output.json", "-11.2", "-21.2", "analysis 1"),
        ("cut-1.jsonl", "40", "41", "data cut 1"),
        ("design-1.json", "12 weeks", "6 weeks", "design 1: outcome 'pain'"),
        ("design-1.json", "Walking", "Walking", None),
    ):
        text = (papers / name).read_text()
        assert old in text
        (papers / name).write_text(text.replace(old, new))
        if step is not None:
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
