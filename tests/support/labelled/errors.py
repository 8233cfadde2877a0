"""Compare the labels that `record ingest` gives to whole charts with the right ones."""

import json
from dataclasses import dataclass, field
from pathlib import Path

from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.health.fhir.sensitivity import LABELS, excluded
from p2pledger.health.fhir.spans import ExtractedResource
from tests.support.labelled.charts import charts

PARTS = ("tuning", "held_out")


@dataclass
class Errors:
    part: str
    sensitive: int = 0
    ordinary: int = 0
    shown: list[str] = field(default_factory=list)
    """The sensitive records that are shown to a reader from whom the patient withholds their topic."""
    hidden: list[str] = field(default_factory=list)
    """The ordinary records that are hidden from a reader who may see only normal records."""

    def __str__(self) -> str:
        rates = (
            ("sensitive records shown", self.shown, self.sensitive),
            ("ordinary records hidden", self.hidden, self.ordinary),
        )
        return "\n".join(
            "\n    ".join([f"{self.part}: {len(wrong)} of {total} {name} ({len(wrong) / total:.1%})", *wrong])
            for name, wrong, total in rates
        )


def errors_in(part: str) -> Errors:
    errors = Errors(part)
    for chart in charts(Path(__file__).with_name(f"{part}.txt").read_text("utf-8")):
        items = [ExtractedResource(at, json.dumps(one.resource).encode(), one.resource) for at, one in enumerate(chart)]
        for record, labels in zip(chart, LabellingPolicy().label(items).labels, strict=True):
            if record.label == "N":
                errors.ordinary += 1
                errors.hidden += [record.line] * (labels != ("N",))
            else:
                errors.sensitive += 1
                errors.shown += [record.line] * {*labels}.isdisjoint(excluded(LABELS[record.label]))
    return errors
