"""The faults that the product is known to have. Each is an expected failure until it is fixed.

A fault is recognised in one of two ways. Most say by which rule the product decides instead, as a class that overrides
the oracle. Such a fault explains a finding only if the finding disappears under the rules of all known faults together,
so it cannot swallow a leak that those rules do not predict. The others have a test of the finding itself.

Each has a minimal case in `tests/privacy/fault_cases.py`, which fails once the fault is gone.
Then delete the fault here, and keep its case.
"""

from collections.abc import Callable
from dataclasses import dataclass

from tests.privacy.oracle.expectations import Oracle
from tests.privacy.oracle.judge import Finding, Judge


@dataclass(frozen=True)
class Fault:
    name: str
    fixed_by: str
    rules: type[Oracle] | None = None
    explains: Callable[[Judge, Finding], bool] | None = None


FAULTS: list[Fault] = []


def fault(name: str, fixed_by: str) -> Callable:
    """Register a class of rules, or a function that recognises findings."""

    def register(how: Callable) -> Callable:
        FAULTS.append(Fault(name, fixed_by, *((how, None) if isinstance(how, type) else (None, how))))
        return how

    return register


@fault(
    "a refusal that cannot be journalled tells a closed chart from an unknown patient",
    "the same answer for both while neither the chain nor the journal takes an access",
)
def _unjournalled_refusal(judge: Judge, finding: Finding) -> bool:
    exchange, chart = finding.exchange, getattr(finding.exchange.query, "patient", None)
    is_unrecorded = exchange.status == 503 and "cannot record this request" in exchange.text
    is_down = {"quorum", "database"} <= exchange.state.outages and not exchange.state.settings.has_spool
    if finding.property != "no difference" or not (chart and is_unrecorded and is_down):
        return False
    return all(one.is_closed(exchange.ask.caller, chart) for one in judge.views(exchange))
