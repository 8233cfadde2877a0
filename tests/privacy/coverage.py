"""Count how often each route was used, showed a record, and met one that it had to keep back."""

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field

from tests.privacy.oracle.properties.nothing_forbidden import meets_something_hidden
from tests.privacy.oracle.steps import Ask, Interrupted
from tests.privacy.runner import Result

_NEVER_SHOW_RECORDS = ("/metadata", "/.well-known/smart-configuration", "DELETE /$export/{job}")
_NEVER_SHOW_RECORDS += ("/${operation}", "/{owner}/{id}/{type}", "GET /", "GET (base)")
"""The ends of the routes that cannot meet a patient's record."""
_MAIN_MODES = ("overlay", "vault")
"""The other modes combine the same routes and sources, and have fewer cases."""
_NOT_SERVED = {
    "at": ("/_history", "/_history/{version}"),
    "vault": ("POST /Binary",),
}
"""Routes that a mode has only to refuse every request."""


@dataclass
class Coverage:
    """What the cases of one mode have reached."""

    mode: str
    cases: int = 0
    answers: int = 0
    compared: int = 0
    known: Counter[str] = field(default_factory=Counter)
    """In how many cases each known fault appeared."""
    routes: defaultdict[str, Counter[str]] = field(default_factory=lambda: defaultdict(Counter))

    def add(self, result: Result) -> None:
        transcript = result.judge.transcript
        self.cases += 1
        self.answers += len(transcript.exchanges)
        self.compared += result.compared
        self.known.update(result.known.keys())
        for exchange in transcript.exchanges:
            if isinstance(result.case.steps[exchange.step], Ask | Interrupted):  # Otherwise several share the routes.
                is_answered = exchange.status not in (400, 401, 405) and exchange.status < 500
                has_met = is_answered and meets_something_hidden(result.judge, exchange)
                for route in transcript.routes[exchange.step]:
                    self.routes[route].update(used=1, showed=bool(exchange.shown), met=has_met)

    def __str__(self) -> str:
        lines = [f"{self.mode}: {self.cases} cases, {self.answers} answers, {self.compared} of them in two worlds"]
        lines.append(f"  {'used':>6} {'showed':>6} {'hidden':>6}")
        for route, counts in sorted(self.routes.items(), key=lambda pair: pair[0].split()[::-1]):
            lines.append(f"  {counts['used']:6} {counts['showed']:6} {counts['met']:6}  {route}")
        lines += (f"  known fault in {count} cases: {name}" for name, count in self.known.most_common())
        return "\n".join(lines)


def untested_routes(modes: Sequence[Coverage]) -> list[str]:
    """Return the routes that can meet a hidden record, but never did in any mode, or never in one of the main modes."""
    met = {route for one in modes for route, counts in one.routes.items() if counts["met"]}
    return sorted(
        f"{one.mode}: {route}"
        for one in modes
        for route, counts in one.routes.items()
        if not (counts["met"] if one.mode in _MAIN_MODES else route in met)
        if not route.endswith((*_NEVER_SHOW_RECORDS, *_NOT_SERVED.get(one.mode, ())))
    )
