"""A chain in memory with the example policies, on which Ann has claimed her record."""

from pathlib import Path
from typing import Any

from p2pledger.contracts.checker import check
from p2pledger.contracts.parser import translate
from p2pledger.health.access.contracts import AccessDecided
from p2pledger.health.deployed.catalogue import Outage, Use
from p2pledger.health.deployed.changes import Deploy
from p2pledger.health.key_release.policy import ReleaseClock, judge_access
from p2pledger.health.policies.conditions import Condition, ConsentGrantIf
from p2pledger.primitives.errors import Code
from tests.support.health.deployed_world import Chain
from tests.support.health.enrolled import ANN_KEY, Enrolled

EXAMPLES = Path(__file__).parents[3] / "examples" / "policies"
WINDOW, TWO_PHYSICIANS, CHARTS = (
    (EXAMPLES / f"{name}.py").read_text() for name in ("emergency_window", "two_physicians", "charts_per_day")
)


def requiring(test: str, hook: str = "holds") -> str:
    """Return a policy of one `require`, whose reason is "no"."""
    head = f"from p2pledger.contracts import Access, {hook}, require\n@{hook}\n"
    return f'{head}def rule(access: Access) -> None:\n    require({test}, "no")\n'


NEVER, ALWAYS = requiring("access.records < 0"), requiring("access.records > 0")
ONCE = """
from p2pledger.contracts import Access, Id, Table, admits, require
seen = Table[Id, bool]()
@admits
def once(access: Access) -> None:
    require(access.reader not in seen, "only once")
    seen[access.reader] = True
"""


def deployment(source: str, use: Use = "policy", outage: Outage = "journal") -> Deploy:
    program = translate(source)
    settings = " ".join(f"{{{name}}}" for name in next(iter(check(program).hooks.values())).inputs)
    sentences = (("de", f"Nur {settings} Stunden."), ("en", f"Only {settings} hours.")) if use == "template" else ()
    return Deploy(use, program, 2**20, outage, sentences)


class Governed(Enrolled, Chain):
    def __init__(self, default: Any = "basic-normal") -> None:
        super().__init__(default)
        self.claimed()

    def policy(self, name: str, source: str) -> None:
        self.adopt(name, deployment(source))

    def template(self, name: str, source: str) -> None:
        self.adopt(name, deployment(source, "template"))

    def grant_if(self, name: str, template: str, *settings: int, **terms: Any) -> Code:
        return self.submit(ANN_KEY, ConsentGrantIf(self.terms(name, **terms), Condition(template, settings)))

    def release(self, access: AccessDecided) -> Code:
        """Return what a validator would say now about releasing keys."""
        return judge_access(self.state, access.access_id, ReleaseClock(self.now_ms, self.now_ms, 0, 0))

    def said(self) -> list[tuple[str, str | None]]:
        """Return the policies and reasons in the last line of Ann's verified log."""
        return [(one.name, one.reason) for one in self.lines()[-1].policies]
