"""A Byzantine-fault-tolerant ledger for healthcare consortia."""

import os
import sys

TYPE_CHECKING = False  # that of `typing` takes a while, and every program starts here
if TYPE_CHECKING:
    from importlib.machinery import ModuleSpec

__version__ = "0.1.0"
NATIVE = "P2PLEDGER_NATIVE"
USES_NATIVE = os.environ.get(NATIVE) != "off"
"""Whether this process uses native code where it is installed (`native/`): that saves time and changes nothing else."""


class _OldModules:
    """Has `moved` look for modules that nobody else finds; other programs do not wait for it."""

    @staticmethod
    def find_spec(name: str, path: object, target: object = None) -> "ModuleSpec | None":
        if not name.startswith("p2pledger."):
            return None
        from p2pledger.moved import OldModules

        return OldModules().find_spec(name)


sys.meta_path.append(_OldModules)
