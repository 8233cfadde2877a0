"""A Byzantine-fault-tolerant ledger for healthcare consortia.

Applications start with `p2pledger.connect()`, or with `p2pledger.aio.connect()` under asyncio.
"""

import os
import sys

TYPE_CHECKING = False  # Importing `typing` is slow, and every program starts here.
if TYPE_CHECKING:
    from collections.abc import Sequence
    from importlib.machinery import ModuleSpec

    from p2pledger import aio as aio
    from p2pledger.sdk import *  # noqa: F403

__version__ = "0.6.0.dev0"
NATIVE = "P2PLEDGER_NATIVE"
USES_NATIVE = os.environ.get(NATIVE) != "off"
"""Whether to use the optional Rust extension (`native/`) if it is installed. It changes only the speed."""


class _OldModules:
    """An import finder for the module paths of earlier releases. It loads `moved` only when an import has failed."""

    @staticmethod
    def find_spec(name: str, path: object, target: object = None) -> "ModuleSpec | None":
        if not name.startswith("p2pledger."):
            return None
        from p2pledger.moved import OldModules

        return OldModules().find_spec(name)


class _LeftoverFolders:
    """A finder for moved packages whose `__pycache__` was left behind, which Python would import as empty packages."""

    @staticmethod
    def find_spec(name: str, path: "Sequence[str] | None", target: object = None) -> "ModuleSpec | None":
        if not (path and name.startswith("p2pledger.")):
            return None
        folder = f"{path[0]}/{name.rpartition('.')[2]}"
        if not os.path.isdir(folder) or os.path.exists(f"{folder}/__init__.py") or os.path.exists(f"{folder}.py"):
            return None
        return _OldModules.find_spec(name, path)


sys.meta_path.insert(0, _LeftoverFolders)
sys.meta_path.append(_OldModules)

if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        """Import the library for applications on first use."""
        from importlib import import_module

        if name == "aio":
            return import_module("p2pledger.aio")
        if (name == "connect" or name[:1].isupper()) and name in (sdk := import_module("p2pledger.sdk")).__all__:
            return getattr(sdk, name)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
