"""Keep the import paths of earlier releases working after a module or a name has moved.

The tables are in `moved_paths.py`. An old module is created when it is first imported. Each name that a program reads
from it comes from the module that defines the name now, with a DeprecationWarning that gives the new path. A module
that still exists, but has lost or renamed a name, ends with `__getattr__ = names_of(__name__)`.
"""

import importlib
import sys
import warnings
from collections.abc import Callable
from importlib.machinery import ModuleSpec
from types import CodeType, ModuleType

_ROOT = "p2pledger."
_MISSING = object()


def names_of(module: str, stacklevel: int = 2) -> Callable[[str], object]:
    """Return a module-level `__getattr__` that forwards the names that have moved out of `module`."""

    def find(name: str) -> object:
        if name == "__all__":
            return _public_names(module)
        if not name.startswith("__") and not _is_submodule(module, name):
            for path in _candidates(module.removeprefix(_ROOT), name):
                value = _look_up(path)
                if value is not _MISSING:
                    warnings.warn(f"{module}.{name} is now {_ROOT}{path}", DeprecationWarning, stacklevel=stacklevel)
                    return value
        raise AttributeError(f"module {module!r} has no attribute {name!r}", name=name, obj=sys.modules.get(module))

    return find


def _look_up(path: str) -> object:
    """Return what `module.name` or `module:Class.method` refers to, or `_MISSING`."""
    home, _, name = path.rpartition(".")
    module, _, class_name = home.partition(":")
    owner = importlib.import_module(_ROOT + module)
    return getattr(getattr(owner, class_name) if class_name else owner, name, _MISSING)


def _candidates(old: str, name: str) -> list[str]:
    """List the paths at which a name of the module `old` may be found today, the likeliest first."""
    from p2pledger.moved_paths import MODULES, NAMES

    if path := NAMES.get(f"{old}.{name}"):
        return [path]
    return [NAMES.get(f"{home}.{name}", f"{home}.{name}") for home in MODULES.get(old, ())]


def _is_submodule(package: str, name: str) -> bool:
    """Tell whether `from package import name` means a module, which the import system then loads by itself."""
    from importlib.util import find_spec

    is_package = "__path__" in vars(sys.modules[package])
    return is_package and name.isidentifier() and find_spec(f"{package}.{name}") is not None


def _public_names(module: str) -> list[str]:
    """List what `from module import *` imports: the module's own public names, and those that it forwards."""
    from p2pledger.moved_paths import MODULES, NAMES

    old = module.removeprefix(_ROOT)
    homes = MODULES.get(old, ())
    names = set(vars(sys.modules[module]))
    for home in homes:
        defined = vars(importlib.import_module(_ROOT + home))
        names.update(defined.get("__all__", defined))
    names.update(name for where, _, name in (path.rpartition(".") for path in NAMES) if where in (old, *homes))
    return sorted(name for name in names if not name.startswith("_") and not _is_submodule(module, name))


class OldModules:
    """The finder and loader of old module paths. Python asks it only after every other finder has failed."""

    def find_spec(self, name: str) -> ModuleSpec | None:
        """Return the spec of a forwarding module if `name` is an old path, and None otherwise."""
        from p2pledger.moved_paths import MODULES

        old = name.removeprefix(_ROOT)
        if old == name or old not in MODULES:
            return None
        is_package = any(other.startswith(f"{old}.") for other in MODULES)
        return ModuleSpec(name, self, is_package=is_package)  # type: ignore[arg-type]  # importlib.abc is slow to import

    def create_module(self, spec: ModuleSpec) -> ModuleType | None:
        """Let Python create an ordinary, empty module."""

    def exec_module(self, module: ModuleType) -> None:
        """Install the forwarding `__getattr__`. Nothing is imported until a name is read."""
        vars(module)["__getattr__"] = names_of(module.__name__)

    def get_code(self, name: str) -> CodeType:
        """Return code that runs the new module as a script, so that `python -m OLD.PATH` keeps working."""
        from p2pledger.moved_paths import MODULES

        homes = MODULES[name.removeprefix(_ROOT)]
        if not homes:
            raise ImportError(f"{name} is no longer part of p2pledger", name=name)
        source = f"import runpy; runpy.run_module({_ROOT + homes[0]!r}, run_name='__main__', alter_sys=True)"
        return compile(source, f"<{name}>", "exec")
