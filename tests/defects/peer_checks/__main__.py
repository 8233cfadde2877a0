"""`python -m tests.defects.peer_checks [TEXT]`: write the table, or print it for the checks whose names contain
TEXT.
"""

import sys

from tests.defects.peer_checks.checks import Switches, instrumented
from tests.defects.peer_checks.search import search
from tests.defects.peer_checks.table import TABLE, explained, render


def main(text: str = "") -> str | None:
    """Return an error message if a check is neither noticed nor explained."""
    switches = Switches()
    with instrumented(switches) as checks:
        if not (chosen := [check for check in checks if text in check]):
            return f"no check has {text!r} in its name; see {TABLE}"
        findings = search(switches, chosen, explained())
    if text:
        print(render(findings))
    else:
        TABLE.write_text(render(findings))
    missed = [check for check, finding in findings.items() if finding.seed is None and check not in explained()]
    return "\n".join(["generate a lie that needs each of these, or explain it:", *missed]) if missed else None


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
