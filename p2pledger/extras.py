"""Say how to install an optional library.

p2pledger is not on PyPI, so a command that names it without a path would fetch nothing, or somebody else's package.
"""

import shlex
import sys


def how_to_install(extra: str) -> str:
    """Return the advice for an error message about a library that belongs to this extra."""
    pip = f"{shlex.quote(sys.executable)} -m pip"  # The `pip` on the PATH may belong to another environment.
    return (
        f"in a checkout of p2pledger, run `{pip} install --require-hashes -r requirements/package.txt`; "
        f"if you have only its wheel, run `{pip} install './WHEEL.whl[{extra}]'`"
    )
