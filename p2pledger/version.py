"""Identify the running program: its version, and the commit that it was built from.

The version number is `__version__` in `p2pledger/__init__.py`, and the build reads it from there. `git archive` and the
build write the commit into the file COMMIT. In a checkout that file holds only a placeholder, so Git is asked.
"""

import re
from pathlib import Path

from p2pledger import __version__

_PACKAGE = Path(__file__).parent
_COMMIT = re.compile(r"[0-9a-f]{40,64}(-dirty)?")


def commit(package: Path = _PACKAGE) -> str | None:
    """Return the full commit hash, with "-dirty" if tracked files were changed; None if the commit is unknown."""
    recorded = package / "COMMIT"
    found = recorded.read_text().strip() if recorded.is_file() else ""
    if not _COMMIT.fullmatch(found) and (package.parent / ".git").exists():
        found = _ask_git(package.parent)
    return found if _COMMIT.fullmatch(found) else None


def describe() -> str:
    """Return the line that `p2pledger --version` prints."""
    return f"p2pledger {__version__} (commit {commit() or 'unknown'})"


def uses_native_code() -> bool:
    """Tell whether the Rust extension is installed, switched on, and has passed its self-tests.

    One that was built for an earlier release still checks signatures, but lacks the write buffer.
    """
    from p2pledger.node.storage.buffer_choice import fastest_buffer, native_buffer
    from p2pledger.primitives import signatures

    return signatures.is_native() and fastest_buffer() is native_buffer


def _ask_git(checkout: Path) -> str:
    import subprocess

    command = ["git", "-C", str(checkout), "describe", "--always", "--dirty", "--abbrev=64", "--exclude=*"]
    try:
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()  # noqa: S603
    except OSError:  # Git is not installed.
        return ""
