"""A Byzantine-fault-tolerant ledger for healthcare consortia.

Applications start with `p2pledger.connect()`, or with `p2pledger.aio.connect()` under asyncio.
"""

import os
import sys

TYPE_CHECKING = False  # Importing `typing` is slow, and every program starts here.
if TYPE_CHECKING:
    from importlib.machinery import ModuleSpec

    from p2pledger import aio as aio
    from p2pledger.sdk import *  # noqa: F403

__version__ = "0.5.0.dev0"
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
