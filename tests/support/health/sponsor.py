"""A study whose folder and chain are played by hand, as `p2pledger trial` does it with nodes."""

import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from p2pledger.applications.trials.design import DesignVersion, read_design
from p2pledger.applications.trials.history import StudyEvidence, _keys, write_history
from p2pledger.applications.trials.rows import Row
from p2pledger.applications.trials.study_folder import AnalysisSummary, StudyFolder
from p2pledger.health import state_keys
from p2pledger.health.trials import AnalysisRun, DataCut, StudyAdvance, StudyAmend, StudyRegister, study_of
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code
from tests.support.client.chain import Chain
from tests.support.health.world import BERG
from tests.support.ledger.ledger import hash32, id16

PAIN = {
    "id": "pain",
    "role": "primary",
    "measure": "mean change of pain (0 to 100)",
    "time": "12 weeks",
    "population": "all randomised",
}
SLEEP = {**PAIN, "id": "sleep", "role": "secondary", "measure": "hours of sleep"}
FALLS = {**PAIN, "id": "falls", "role": "secondary", "measure": "number of falls"}
OUTPUT = {"pain": {"difference": -11.2, "p": 0.03}, "sleep": {"difference": 0.4}, "falls": {"difference": -1}}
STUDY = id16("study")


class Sponsor:
    """Berg, with a study of pain and sleep."""

    def __init__(self, root: Path) -> None:
        self.files, self.chain = StudyFolder(root), Chain(rules=2)
        for name in ("protocol", "plan", "approval"):
            (root / f"{name}.pdf").write_text(f"the {name}")
        paper = self.design(1, PAIN, SLEEP)
        self.files.begin(STUDY, paper)
        self._submit(StudyRegister(STUDY, paper.committed(STUDY)))

    def _submit(self, operation: Any) -> None:
        assert self.chain.submit(BERG, operation) == Code.OK

    def design(self, number: int, *outcomes: dict[str, str]) -> DesignVersion:
        text = json.dumps(
            {"title": "Walking", "protocol": "protocol.pdf", "plan": "plan.pdf", "outcomes": list(outcomes)}
        )
        paper = read_design(self.files.root, text, b"s" * 32)
        self.files.keep_design(number, paper)
        return paper

    def amend(self, *outcomes: dict[str, str]) -> None:
        study = study_of(STUDY, self.chain.state)
        assert study is not None
        paper = self.design(study.versions + 1, *outcomes)
        self._submit(StudyAmend(STUDY, paper.committed(STUDY), hash32("reason"), hash32("approval")))

    def enter(self, *phases: Any) -> None:
        for phase in phases:
            self._submit(StudyAdvance(STUDY, phase))

    def collect(self, rows: Iterable[Row] = (Row("P1", {"pain": 40}), Row("P2", {"pain": 20}))) -> None:
        paper = self.files.commit_rows(1, rows, frozenset(), None)
        self.files.keep_cut(1, paper)
        self._submit(DataCut(STUDY, paper.root, paper.rows, paper.participants, 0))

    def analyse(self, cut: int = 1, code: str = "c0" * 32, environment: str = "e0" * 32) -> None:
        paper = AnalysisSummary(cut, code, environment, OUTPUT, b"t" * 32)
        self.files.keep_run(1, paper)
        self._submit(AnalysisRun(STUDY, cut, bytes.fromhex(code), bytes.fromhex(environment), paper.committed))

    def prove(self) -> None:
        self.chain.tick()
        study = study_of(STUDY, self.chain.state)
        assert study is not None
        values = tuple(self.chain.state_reply(one) for one in (state_keys.study(STUDY), *_keys(STUDY, study)))
        evidence = StudyEvidence(encode(self.chain.founding.signed), STUDY, (), values)
        (self.files.papers / "chain.json").write_text(write_history(evidence))


def report(*outcomes: dict[str, Any]) -> str:
    """Of these outcomes, each with the result that the analysis has."""
    return json.dumps({"outcomes": [{"analysis": 1, "result": OUTPUT.get(one["id"]), **one} for one in outcomes]})
