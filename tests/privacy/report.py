"""Explain a failed case in a few lines."""

from dataclasses import MISSING, fields, is_dataclass

from tests.privacy.oracle.judge import Finding
from tests.privacy.oracle.readers import Caller
from tests.privacy.oracle.records import Record
from tests.privacy.runner import Result


def explain(result: Result) -> str:
    """Describe the first new finding, and give the command that replays the case."""
    case, finding = result.case, result.new[0]
    more = f" (and {len(result.new) - 1} more findings)" * (len(result.new) > 1)
    replay = f"python -m tests.privacy --mode {case.mode or case.start.settings.mode} --seeds {case.seed}"
    replay += f" --vendor {case.start.settings.vendor}" * bool(case.start.settings.vendor)
    return "\n".join(
        [f"{finding.property}: {finding.kind}{more}", *_details(result, finding), f"Replay: {replay} --shrink"]
    )


def describe_case(result: Result) -> str:
    """List a case's settings, records and steps, and what the product logged."""
    case, transcript = result.case, result.judge.transcript
    lines = [brief(case.start.settings), *(f"  {brief(one)}" for one in (*case.start.charts, *case.start.records))]
    for number, step in enumerate(case.steps):
        lines.append(f"{number:3} {brief(step)}")
        for one in (one for one in transcript.exchanges if one.step == number):
            statuses, shown = [x.status for x in one.replies], [x.name for x in one.shown]
            lines.append(f"      at {one.start_s:.2f} s: {statuses} {' '.join(shown)}")
    return "\n".join([*lines, *(f"log at {one}" for one in transcript.log[-12:])])


def _details(result: Result, finding: Finding) -> list[str]:
    exchange, state = finding.exchange, finding.exchange.state
    reply = next(one for one in exchange.replies if one.status == exchange.status)
    content = reply.body[:300] if exchange.status >= 400 else [one.name for one in exchange.shown]
    details = {
        f"step {exchange.step}": f"{exchange.replies[0].request[:200]} by {exchange.ask.via}",
        "caller": exchange.ask.caller,
        "answer": f"{exchange.status} {content}",
        "record": finding.record,
        "detail": finding.detail,
        "without": ", ".join(sorted(result.absent)) if finding.property == "no difference" else "",
        "settings": brief(state.settings),
        "consents": "; ".join(brief(one) + " ended" * (not state.is_in_force(one)) for one in state.consents),
        "merges": "; ".join(map(brief, state.merges)),
        "outages": ", ".join(sorted(state.outages)),
        "staff": " ".join(map(brief, state.changed_staff)),
        "departed": ", ".join(sorted(state.departed)),
        "suspended": ", ".join(sorted(state.suspended)),
        "policy": state.policy and brief(state.policy),
    }
    return [f"    {name}: {value}" for name, value in details.items() if value]


def brief(value: object) -> str:
    """Like `repr`, without the fields that have their default value."""
    if isinstance(value, Record | Caller):
        return str(value)
    if isinstance(value, tuple):
        return f"({', '.join(map(brief, value))})"
    if not is_dataclass(value):
        return str(value)
    given = [(one, getattr(value, one.name)) for one in fields(value)]
    parts = [f"{one.name}=" * (one.default is not MISSING) + brief(x) for one, x in given if x != one.default]
    return f"{type(value).__name__}({', '.join(parts)})"
