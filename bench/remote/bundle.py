"""Collect the code that other machines need: p2pledger with the benchmark, and a user's own application."""

import io
import sys
import zipfile
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path

import bench
import p2pledger
from bench.environment import has_native_code
from p2pledger.primitives.errors import InvalidInput

_CHECKOUT = Path(bench.__file__).parents[1]


def archive() -> bytes:
    """Return a ZIP archive of this checkout's code, its pinned dependencies, and the Rust extension if it is in use."""
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w", zipfile.ZIP_DEFLATED, strict_timestamps=False) as zipped:
        for package in (Path(p2pledger.__file__).parent, Path(bench.__file__).parent):
            for path in _files(package):
                zipped.write(path, "code" / path.relative_to(package.parent))
        zipped.write(_CHECKOUT / "requirements" / "runtime.txt", "requirements.txt")
        for file in (metadata.files("p2pledger-native") if has_native_code() else None) or ():
            if "__pycache__" not in file.parts:
                zipped.write(file.locate(), f"native/{file}")
    return data.getvalue()


def application_files(reference: str) -> tuple[str, dict[str, Path]]:
    """Return the files of an application that has been loaded, by relative name, and its reference among them.

    For a file, these are the Python files and the packages in its folder. For a module, they are its top-level package.
    """
    source, _, name = reference.rpartition(":")
    if source.endswith(".py"):
        folder = Path(source).parent
        packages = [path.parent for path in folder.glob("*/__init__.py")]
        found = [*folder.glob("*.py"), *(path for package in packages for path in _files(package))]
        return f"{Path(source).name}:{name}", {str(path.relative_to(folder)): path for path in sorted(found)}
    top = source.partition(".")[0]
    if top in ("p2pledger", "bench"):
        return reference, {}
    module = sys.modules[top]
    if hasattr(module, "__path__"):
        roots = map(Path, module.__path__)
        return reference, {f"{top}/{path.relative_to(root)}": path for root in roots for path in _files(root)}
    if module.__file__ is None:
        raise InvalidInput(f"{reference!r} has no file that could be copied to other machines")
    return reference, {Path(module.__file__).name: Path(module.__file__)}


def _files(folder: Path) -> Iterator[Path]:
    for path in sorted(folder.rglob("*")):
        is_hidden = any(part == "__pycache__" or part.startswith(".") for part in path.relative_to(folder).parts)
        if path.is_file() and not is_hidden:
            yield path
