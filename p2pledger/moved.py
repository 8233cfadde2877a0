"""Keep the import paths of earlier releases working after a module or a name has moved.

The table is `moved_paths.toml`. An old module is created when it is first imported. Each name that a program reads
from it comes from the module that defines the name now, with a DeprecationWarning that gives the new path. A module
that still exists, but has lost or renamed a name, ends with `__getattr__ = names_of(__name__)`.
"""

import importlib
import sys
import warnings
from collections.abc import Callable
from functools import cache
from importlib.machinery import ModuleSpec, SourceFileLoader
from types import CodeType, ModuleType
from typing import NamedTuple

_ROOT = "p2pledger."
_MISSING = object()


class MovedPaths(NamedTuple):
    """The sections of `moved_paths.toml`, which explains them."""

    packages: dict[str, str]
    modules: dict[str, list[str]]
    names: dict[str, str]


@cache
def moved_paths() -> MovedPaths:
    """Read the table. A program that uses only today's paths never needs it."""
    import tomllib
    from importlib.resources import files

    return MovedPaths(**tomllib.loads((files("p2pledger") / "moved_paths.toml").read_text("utf-8")))


def homes_of(old: str) -> list[str]:
    """List the modules that now define the names of the module `old`, the likeliest first."""
    table, package = moved_paths(), old
    if old in table.modules:
        return table.modules[old]
    while package and package not in table.packages:
        package = package.rpartition(".")[0]
    if not package:
        return []
    new = table.packages[package] + old.removeprefix(package)
    return [new] if _spec_of(new) else []


def _spec_of(path: str) -> ModuleSpec | None:
    """Find one of today's modules without running it."""
    from importlib.util import find_spec

    try:
        spec = find_spec(_ROOT + path)
    except ModuleNotFoundError:  # Its package does not exist either.
        return None
    return spec if spec and not isinstance(spec.loader, OldModules) else None


def _was_package(old: str) -> bool:
    table = moved_paths()
    if old in table.packages or any(other.startswith(f"{old}.") for other in (*table.packages, *table.modules)):
        return True
    spec = None if old in table.modules else _spec_of(homes_of(old)[0])
    return spec is not None and spec.submodule_search_locations is not None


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
    renamed = moved_paths().names
    if path := renamed.get(f"{old}.{name}"):
        return [path]
    return [renamed.get(f"{home}.{name}", f"{home}.{name}") for home in homes_of(old)]


def _is_submodule(package: str, name: str) -> bool:
    """Tell whether `from package import name` means a module, which the import system then loads by itself."""
    from importlib.util import find_spec

    is_package = "__path__" in vars(sys.modules[package])
    return is_package and name.isidentifier() and find_spec(f"{package}.{name}") is not None


def _public_names(module: str) -> list[str]:
    """List what `from module import *` imports: the module's own public names, and those that it forwards."""
    old = module.removeprefix(_ROOT)
    homes = homes_of(old)
    names = set(vars(sys.modules[module]))
    for home in homes:
        defined = vars(importlib.import_module(_ROOT + home))
        names.update(defined.get("__all__", defined))
    renamed = (path.rpartition(".") for path in moved_paths().names)
    names.update(name for where, _, name in renamed if where in (old, *homes))
    return sorted(name for name in names if not name.startswith("_") and not _is_submodule(module, name))


class OldModule(ModuleType):
    """A module at an old path. Assigning to one of its names, as `mock.patch` does, also changes today's module."""

    __slots__ = ("_replaced",)

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self._replaced: dict[str, tuple[ModuleType, str, object]]
        super().__setattr__("_replaced", {})

    def __getattr__(self, name: str) -> object:
        if name == "__file__" and (spec := _new_spec(self.__name__)):
            return spec.origin
        if not name.startswith("__") and _is_submodule(self.__name__, name):
            return importlib.import_module(f"{self.__name__}.{name}")
        return names_of(self.__name__, stacklevel=3)(name)

    def __dir__(self) -> list[str]:
        return _public_names(self.__name__)

    def __setattr__(self, name: str, value: object) -> None:
        super().__setattr__(name, value)
        if name.startswith("__") or _is_submodule(self.__name__, name):
            return
        for path in _candidates(self.__name__.removeprefix(_ROOT), name):
            if ":" not in path and (original := _look_up(path)) is not _MISSING:
                home, _, new_name = path.rpartition(".")
                self._replaced.setdefault(name, (sys.modules[_ROOT + home], new_name, original))
                setattr(sys.modules[_ROOT + home], new_name, value)
                return

    def __delattr__(self, name: str) -> None:
        """Undo an assignment. This is how `mock.patch` restores a name that is not in the module's dictionary."""
        super().__delattr__(name)
        if name in self._replaced:
            setattr(*self._replaced.pop(name))


def _new_spec(module: str) -> ModuleSpec | None:
    """Find the module that has taken an old module's place."""
    homes = homes_of(module.removeprefix(_ROOT))
    return _spec_of(homes[0]) if homes else None


class _DataFolder(SourceFileLoader):
    """Loads a folder of data as the ordinary package that it was. A namespace package would have no `__file__`."""

    def exec_module(self, module: ModuleType) -> None:
        """Run nothing, because the folder has no `__init__.py`."""


class OldModules:
    """The finder and loader of old module paths. It is asked only about paths that have no source file."""

    def find_spec(self, name: str) -> ModuleSpec | None:
        """Return the spec of a forwarding module if `name` is an old path, and None otherwise."""
        if name == "p2pledger.samples":
            from importlib.util import spec_from_loader

            return spec_from_loader(
                name, _DataFolder(name, f"{sys.modules['p2pledger'].__path__[0]}/samples/__init__.py")
            )
        old = name.removeprefix(_ROOT)
        if old == name or not (old in moved_paths().modules or homes_of(old)):
            return None
        is_package = _was_package(old)
        return ModuleSpec(name, self, is_package=is_package)  # type: ignore[arg-type]  # importlib.abc is slow to import

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        """Create the forwarding module."""
        return OldModule(spec.name)

    def exec_module(self, module: ModuleType) -> None:
        """Import nothing until a name is read."""

    def get_data(self, path: str) -> bytes:
        """Read a data file for `pkgutil.get_data`."""
        return SourceFileLoader("", path).get_data(path)

    def get_code(self, name: str) -> CodeType:
        """Return code that runs the new module as a script, so that `python -m OLD.PATH` keeps working."""
        homes = homes_of(name.removeprefix(_ROOT))
        if not homes:
            raise ImportError(f"{name} is no longer part of p2pledger", name=name)
        source = f"import runpy; runpy.run_module({_ROOT + homes[0]!r}, run_name='__main__', alter_sys=True)"
        return compile(source, f"<{name}>", "exec")

    def get_resource_reader(self, name: str) -> object:
        """Let `importlib.resources.files` find the data files of a package that has moved."""
        spec = _new_spec(name)
        return spec and spec.loader and spec.loader.get_resource_reader(spec.name)  # type: ignore[attr-defined]
