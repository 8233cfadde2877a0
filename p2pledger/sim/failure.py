"""A failed run: what went wrong and where, and the files with which to study and replay it."""

import textwrap
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.diagram import render_diagram
from p2pledger.sim.notation import without_raw_bytes
from p2pledger.sim.timeline import PLAN_BEGINS, Timeline

if TYPE_CHECKING:
    from p2pledger.sim.plan import Plan

SCENARIO, TRACE, DIAGRAM = "scenario.json", "events.log", "diagram.html"
"""The names of the files that `Failure.save` writes."""
SUMMARY_EVENTS_MAX = 30


@dataclass(frozen=True, slots=True)
class Finding:
    """What went wrong in a run."""

    headline: str
    cause: tuple[str, ...]
    """What two failures have in common if they show the same bug: the invariant, or the exception and its line."""
    node: int | None = None
    height: int | None = None
    operation: str | None = None
    details: tuple[str, ...] = ()
    traceback: str = ""


class CheckFailed(AssertionError):
    """A failed check that explains itself. Its report has no traceback, which would only show the simulator's code."""

    def __init__(self, headline: str, *details: str) -> None:
        """Failures with the same `headline` show the same bug, so the values of one run belong into `details`."""
        super().__init__("\n".join((headline, *(f"  {line}" for line in details))))
        self.headline, self.details = headline, details


class Failure(InvariantBroken):
    """A failed run. Its message says in words what went wrong, at which node and height, and with which operation."""

    def __init__(self, finding: Finding, at_ms: int = 0, nodes: int = 0, timeline: Timeline | None = None) -> None:
        self.finding = finding
        self.at_ms = at_ms
        self.nodes = nodes
        self.timeline = timeline or Timeline()
        self.plan: Plan | None = None
        """The plan that failed, with its workload and protocol version. None unless it came from `run_plan`."""
        self.recorded: list[Plan] = []
        """Variants of the plan in which what happened at random is written out, so that it can be shrunk."""
        self.has_probed = False
        """Whether the run got as far as the transactions that test progress after healing."""
        self.saved_in: Path | None = None
        super().__init__(self._report())

    def __reduce__(self) -> tuple[object, ...]:
        """Leave out the timeline when the failure is sent to another process, because it refers to the whole world."""
        return Failure, (self.finding, self.at_ms, self.nodes), {"args": self.args, "plan": self.plan}

    def _report(self) -> str:
        finding = self.finding
        place = [
            *([] if finding.node is None else [f"node {finding.node}"]),
            *([] if finding.height is None else [f"height {finding.height}"]),
            f"{self.at_ms} ms into the run",
        ]
        operation = [] if finding.operation is None else [f"operation: {finding.operation}"]
        body = "\n".join([f"where: {', '.join(place)}", *operation, *finding.details])
        parts = [finding.headline, textwrap.indent(body, "  "), finding.traceback]
        return without_raw_bytes("\n".join(filter(None, parts)))

    def add_line(self, line: str) -> None:
        """Append a line to the message."""
        self.args = (f"{self}\n{line}",)

    def summary(self) -> str:
        """Return the story of a short run: its plan, and then its submissions and faults in order."""
        events = [
            event for event in self.timeline.events() if event.node is None or event.kind not in ("block", "note")
        ]
        events = events[next((at for at, event in enumerate(events) if event.text.startswith(PLAN_BEGINS)), 0) :]
        plan = [] if self.plan is None else self.plan.describe()
        story = [f"{event.at_ms:>5} ms  {event.text}" for event in events[-SUMMARY_EVENTS_MAX:]]
        title = "what happened:" if len(story) == len(events) else f"the last {len(story)} events:"
        return "\n".join(["plan:", *(f"  {line}" for line in plan), title, *(f"  {line}" for line in story)])

    def diagram(self) -> str:
        """Return the run's space-time diagram as a self-contained HTML page."""
        plan = [] if self.plan is None else self.plan.describe()
        return render_diagram(self.timeline, self.nodes, self._report(), plan, (self.at_ms, self.finding.node))

    def save(self, folder: Path | str) -> str:
        """Write the trace, the diagram and the scenario into a folder. Return a few lines that say how to use them."""
        folder = Path(folder)
        folder.mkdir(parents=True, exist_ok=True)
        trace = "\n".join([*self.timeline.lines(), "", self._report(), ""])
        (folder / TRACE).write_text(trace, encoding="utf-8", errors="backslashreplace")
        (folder / DIAGRAM).write_text(self.diagram(), encoding="utf-8", errors="backslashreplace")
        self.saved_in = folder
        lines = [f"event log: {folder / TRACE}", f"diagram: {folder / DIAGRAM}"]
        if self.plan is not None:
            (folder / SCENARIO).write_text(self.plan.to_json(), encoding="utf-8")
            arguments = self.plan.arguments(folder / SCENARIO)
            lines += [f"{verb} with: p2pledger sim {verb} {arguments}" for verb in ("replay", "shrink")]
        return "\n".join(lines)
