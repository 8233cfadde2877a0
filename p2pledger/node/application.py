"""Decide which application a node runs: the health application, or the one that the setting `node.application` names.

The genesis holds only the application's name, which is compared but never imported. Code is loaded only from a
reference that the operator has written into the node's own settings or typed on the command line.
"""

import hashlib
import importlib
import importlib.util
import os
import sys
from functools import reduce
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, cast

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.chain.genesis import check_application_name
from p2pledger.execution.contract import Application, Rulebook
from p2pledger.primitives.errors import ConfigError, InvalidInput

if TYPE_CHECKING:
    from p2pledger.home.home import Home
    from p2pledger.home.layout import Layout

_REQUIRED = ("genesis_writes", "decode", "execute", "may_send", "next_charter")


def rules_of(home: "Home") -> Rulebook:
    """Return the application for each protocol version. Raise ConfigError unless it is the one in the genesis."""
    return load_rules(home.founding.application, home.config.node.application, home.layout)


def load_rules(wanted: str, reference: str, layout: "Layout") -> Rulebook:
    """Load what the setting `node.application` refers to. Raise ConfigError unless its name is `wanted`."""
    if not wanted:
        if reference:
            raise ConfigError(
                f"node.application is {reference!r}, but this chain's genesis names no application, so it runs the "
                "health application. Remove the setting"
            )
        from p2pledger.health.protocol_versions import KNOWN

        return KNOWN
    if not reference:
        raise ConfigError(
            f'this chain runs the application {wanted!r}. Install its code, and set application = "module:NAME" '
            f"under [node] in {layout.config}"
        )
    try:
        found = load_object(reference, layout.root)
        application = _application_of(found, reference)
    except InvalidInput as error:
        raise ConfigError(f"node.application: {error}") from error
    if name_of(application) != wanted:
        raise ConfigError(
            f"this chain runs the application {wanted!r}, but node.application = {reference!r} is "
            f"{name_of(application)!r}. Install the application that the genesis names"
        )
    # A workload may bring another application for each protocol version.
    return getattr(found, "rulebook", None) or dict.fromkeys(range(1, PROTOCOL_VERSION + 1), application)


def name_of(application: Application) -> str:
    """Return the name that a genesis records for an application: its `name`, or else the name of its class."""
    return check_application_name(getattr(application, "name", "") or type(application).__name__)


def load_application(reference: str, folder: Path = Path()) -> Application:
    """Load an application, or the application of a workload. Raise InvalidInput. See `load_object`."""
    return _application_of(load_object(reference, folder), reference)


def _application_of(found: object, reference: str) -> Application:
    found = getattr(found, "application", found)
    if not all(callable(getattr(found, method, None)) for method in _REQUIRED):
        raise InvalidInput(f"{reference!r} is a {type(found).__name__}, not an Application or a Workload")
    return cast(Application, found)


def load_object(reference: str, folder: Path = Path()) -> object:
    """Load `module:NAME` or `path/to/file.py:NAME`, and call it without arguments if it is a class or a function.

    A relative path starts at `folder`. Raise InvalidInput if the reference is malformed or its code raises.
    """
    found = load_class_or_object(reference, folder)
    try:
        return found() if callable(found) else found
    except Exception as error:
        raise InvalidInput(f"cannot load {reference!r}: {type(error).__name__}: {error}") from error


def load_class_or_object(reference: str, folder: Path = Path()) -> object:
    """Load a reference like `load_object`, but without calling it."""
    source, name = _split(reference)
    try:
        module = _import_file(folder / source) if source.endswith(".py") else importlib.import_module(source)
        return reduce(getattr, name.split("."), module)
    except Exception as error:
        is_missing = isinstance(error, ModuleNotFoundError) and error.name == source.partition(".")[0]
        advice = "; install it, add its folder to PYTHONPATH, or write path/to/file.py:NAME" if is_missing else ""
        raise InvalidInput(f"cannot load {reference!r}: {type(error).__name__}: {error}{advice}") from error


def absolute(reference: str, folder: Path = Path()) -> str:
    """Return a reference that means the same in any working directory. Raise InvalidInput if it is malformed."""
    source, name = _split(reference)
    return f"{os.path.abspath(folder / source)}:{name}" if source.endswith(".py") else reference


def _split(reference: str) -> tuple[str, str]:
    source, _, name = reference.rpartition(":")
    if not source or not all(part.isidentifier() for part in name.split(".")):
        raise InvalidInput(f"{reference!r} must have the form module:NAME or path/to/file.py:NAME")
    return source, name


def _import_file(path: Path) -> ModuleType:
    """Import a file once. As for a script, the modules in its folder become importable."""
    path = path.resolve(strict=True)
    if str(path.parent) not in sys.path:
        sys.path.append(str(path.parent))
    # Use the file's own name if that is free, so that `import counters` elsewhere gives the same classes.
    if path.stem.isidentifier() and _origin_of(path.stem) == path:
        return importlib.import_module(path.stem)
    name = f"_application_{hashlib.sha256(bytes(path)).hexdigest()[:16]}"
    if name not in sys.modules:
        spec = importlib.util.spec_from_file_location(name, path)
        assert spec is not None and spec.loader is not None
        module = sys.modules[name] = importlib.util.module_from_spec(spec)
        try:
            spec.loader.exec_module(module)
        except BaseException:
            del sys.modules[name]
            raise
    return sys.modules[name]


def _origin_of(module: str) -> Path | None:
    importlib.invalidate_caches()
    try:
        spec = importlib.util.find_spec(module)
    except ValueError:  # The module is loaded but has no spec, like `__main__`.
        return None
    return Path(spec.origin).resolve() if spec is not None and spec.origin else None
