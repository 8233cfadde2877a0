"""Check for optional libraries, and say how to install them.

p2pledger is not on PyPI, so a command that names it without a path would fetch nothing, or somebody else's package.
"""

import shlex
import sys
from importlib.util import find_spec

from p2pledger.primitives.errors import ConfigError

_GATEWAY_LIBRARIES = ("anycorn", "starlette", "httptools", "httpx2")
_SCIM_LIBRARIES = ("scim2_server", "anycorn", "starlette", "httptools")


def how_to_install(extra: str) -> str:
    """Return the advice for an error message about a library that belongs to this extra."""
    pip = f"{shlex.quote(sys.executable)} -m pip"  # The `pip` on the PATH may belong to another environment.
    return (
        f"in a checkout of p2pledger, run `{pip} install --require-hashes -r requirements/package.txt`; "
        f"if you have only its wheel, run `{pip} install './WHEEL.whl[{extra}]'`"
    )


def require_gateway_libraries() -> None:
    """Raise ConfigError, with the command that installs them, if the gateway's libraries are missing."""
    missing = [name for name in _GATEWAY_LIBRARIES if find_spec(name) is None]
    if missing:
        raise ConfigError(f"the gateway needs {', '.join(missing)}: {how_to_install('gateway')}")


def require_adt_library() -> None:
    """Raise ConfigError, with the command that installs it, if the ADT receiver's library is missing."""
    if find_spec("hl7apy") is None:
        raise ConfigError(f"the ADT receiver needs hl7apy: {how_to_install('adt')}")


def require_scim_libraries() -> None:
    """Raise ConfigError, with the command that installs them, if the SCIM server's libraries are missing."""
    if missing := [name for name in _SCIM_LIBRARIES if find_spec(name) is None]:
        raise ConfigError(f"the SCIM server needs {', '.join(missing)}: {how_to_install('scim')}")
