"""Check the portal's sources. `web/build.py --with-tests` installs the tools.

web/check.py         types and tests
web/check.py types   only one of them

`python -m tests.lint javascript` runs ESLint and Prettier.
"""

import os
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent))

from build import SOURCES, run

SVELTE_CHECK = "node_modules/svelte-check/bin/svelte-check"
WRITE_WORDS = ("--input-type=module", "--eval", "(await import('./i18n.ts')).writeModules()")

STEPS: dict[str, list[tuple[str, ...]]] = {
    # svelte-check also checks the .ts files. With TypeScript's native compiler it takes less than half the time.
    "types": [WRITE_WORDS, (SVELTE_CHECK, "--tsgo", "--incremental", "--threshold=error")],
    "tests": [("node_modules/vitest/vitest.mjs", "run", "--testTimeout=60000")],
}


def passes(step: str) -> bool:
    """Run a step's commands, all of them even if one fails, and return whether they succeeded."""
    has_failed = False
    for command in STEPS[step]:
        try:
            run(*command)
        except subprocess.CalledProcessError:
            has_failed = True
    return not has_failed


def main(steps: list[str]) -> None:
    if not set(steps) <= STEPS.keys():
        sys.exit(__doc__)
    if not (SOURCES / SVELTE_CHECK).exists():
        sys.exit(f"the tools are missing: run '{sys.executable} {SOURCES / 'build.py'} --with-tests'")
    os.environ["PYTHON"] = sys.executable  # The tests share their test vectors with the Python code.
    if failed := [step for step in steps if not passes(step)]:
        sys.exit(f"failed: {', '.join(failed)}")


if __name__ == "__main__":
    main(sys.argv[1:] or list(STEPS))
