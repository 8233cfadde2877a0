"""A study that release 0.2.0 committed still verifies, and the verdict says what its commitments do not cover.

`study_of_0_2_0.json` holds a study's folder, file by file. It was written by that release's `Sponsor`, with one data
cut of all the exports in it, and must never be regenerated with newer code.
"""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from p2pledger.applications.trials.exports.legacy import DATASET_GAPS, ODM_GAPS
from p2pledger.applications.trials.study_folder import StudyFolder
from p2pledger.applications.trials.verification import StudyOriginals, StudyVerdict, verify_study
from p2pledger.cli.applications.trial import trial
from p2pledger.primitives.errors import ProofError
from tests.support.health.sponsor import PAIN, SLEEP, report


@pytest.fixture
def study(tmp_path: Path) -> Path:
    (tmp_path / "papers").mkdir()
    for name, text in json.loads(Path(__file__).with_name("study_of_0_2_0.json").read_text()).items():
        (tmp_path / name).write_text(text)
    return tmp_path


def verify(study: Path, *sources: str) -> StudyVerdict:
    return verify_study(StudyFolder(study), report(PAIN, SLEEP), StudyOriginals([study / name for name in sources]))


@pytest.mark.parametrize(
    ("name", "gaps"),
    [
        *((name, None) for name in ("plain.csv", "total.csv")),
        *((name, ODM_GAPS) for name in ("typed.xml", "untyped.xml", "odm2.xml")),
        *((name, DATASET_GAPS) for name in ("half.ndjson", "whole.json")),
    ],
)
def test_each_source_is_found_with_what_is_not_covered(study: Path, name: str, gaps: str | None) -> None:
    verdict = verify(study, name)
    assert (verdict.is_as_said, verdict.legacy_cuts, verdict.legacy_designs) == (True, (1,), (1,))
    assert verdict.traced[0].partition("did not commit to ")[2] == (gaps or "")


@pytest.mark.parametrize(
    ("name", "old", "new"), [("plain.csv", "40", "41"), ("untyped.xml", '"5"', '"6"'), ("half.ndjson", "82", "83")]
)
def test_a_value_that_was_committed_cannot_change(study: Path, name: str, old: str, new: str) -> None:
    (study / name).write_text((study / name).read_text().replace(old, new).replace('"records": 3', '"records": 2'))
    with pytest.raises(ProofError, match="source: "):
        verify(study, name)


def test_proofs_of_single_rows_still_verify(study: Path) -> None:
    for path in list(study.glob("papers/cut-*")):
        path.unlink()
    assert ODM_GAPS in verify(study, "typed.xml").traced[0]


def test_relabelling_an_old_cut_does_not_hide_its_gaps(study: Path) -> None:
    path = study / "papers/cut-1.json"
    path.write_text(json.dumps({**json.loads(path.read_text()), "row_format": 2}))
    assert [(one.kind, ODM_GAPS in one.detail) for one in verify(study).findings] == [("not covered", True)]


def test_an_old_design_is_saved_unchanged(study: Path) -> None:
    assert StudyFolder(study).design(1).dump() == (study / "papers/design-1.json").read_text()


def test_the_command_succeeds_and_says_what_is_not_covered(study: Path) -> None:
    (study / "report.json").write_text(report(PAIN, SLEEP))
    result = CliRunner().invoke(trial, ["verify", str(study / "report.json"), "--output", "json"])
    assert "add --chain" in result.stderr
    assert result.exit_code == 0
    assert [row["finding"] for row in json.loads(result.stdout)] == ["not covered"]
    assert all(words in result.stderr for words in (ODM_GAPS, DATASET_GAPS, "not the title"))
