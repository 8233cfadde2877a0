"""Read the explanations in unnoticed.toml, and write the table of all checks."""

import tomllib
from collections import Counter
from collections.abc import Mapping
from pathlib import Path

from p2pledger.cli.commands import COMMANDS
from tests.defects.peer_checks.search import Finding

TABLE = Path(__file__).with_name("README.md")
_INTRODUCTION = """# Checks of peers' messages

`make peer-checks` writes this table. It removes each check in turn, and repeats two runs of each seed of a plain
`sim run`: the generated lies and `registers`. The result is the first seed that fails, with its invariant or error.
[unnoticed.toml](unnoticed.toml) argues why the others need not fail. Those checks were removed too, for a few of the
runs in which they fire.

`SCOPE` in [checks.py](checks.py) names the functions that are searched for checks. It leaves out the decoder's bounds,
rate limits, observers' passes, and messages that the engine only hands over to the node.
"""


def explained() -> dict[str, str]:
    """Return the kind of explanation for each check that has one."""
    groups = tomllib.loads(TABLE.with_name("unnoticed.toml").read_text())
    return {check: kind for kind, entries in groups.items() for entry in entries for check in entry["checks"]}


def render(findings: Mapping[str, Finding]) -> str:
    """Return the table in Markdown."""
    kinds, counts = explained(), Counter[str]()
    rows = ["| Function | Check | Without it |", "|---|---|---|"]
    for check, finding in findings.items():
        kind = kinds.get(check, "NOT NOTICED") if finding.seed is None else "noticed"
        tried = f"runs that pass: {finding.tries}" if finding.tries else "it never fires"
        result = f"{kind}; {tried}" if finding.seed is None else f"seed {finding.seed}: {finding.how}"
        function, _, condition = check.partition(": ")
        code = condition if condition.split()[0] not in COMMANDS else f"({condition})"  # Or it reads as a command.
        rows.append(f"| {function} | `{code}` | {result} |")
        counts[kind] += 1
    summary = f"Of {len(findings)} checks: {', '.join(f'{count} {kind}' for kind, count in counts.most_common())}."
    return "\n".join([_INTRODUCTION, summary, "", *rows, ""])
