"""Decide which files are checked, and as which language. All paths are relative to the repository's root."""

import re
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

EXEMPT = Path("tests/lint/exempt.txt")
_SUFFIXES = {
    "javascript": {".js", ".mjs", ".cjs", ".jsx", ".ts", ".mts", ".cts", ".tsx", ".svelte"},
    "rust": {".rs"},
    "go": {".go"},
    "shell": {".sh", ".bash"},
}
_SHELL_SCRIPT = re.compile(rb"#!.*[/ ](ba|da|k)?sh\b")


def exempt_names(root: Path) -> set[str]:
    """Return the files and folders that are not checked."""
    return {line for line in (root / EXEMPT).read_text().splitlines() if line and not line.startswith("#")}


class Sources:
    """The files of a checkout or an unpacked source archive that Git tracks or would offer to add."""

    def __init__(self, root: Path) -> None:
        self.root = root.resolve()
        self._exempt = exempt_names(root)
        self._folders = tuple(line for line in self._exempt if line.endswith("/"))
        names = _file_names(self.root)
        self.new = [name for name in sorted(set(names)) if not self.is_exempt(name) and (root / name).is_file()]

    def is_exempt(self, name: str) -> bool:
        return name in self._exempt or name.startswith(self._folders)

    def new_in(self, language: str) -> list[str]:
        """Return the files of a language that are not exempt."""
        return [name for name in self.new if _language_of(self.root / name) == language]


def _file_names(root: Path) -> list[str]:
    """List the files that are not ignored. An archive gets an empty repository, because one above it may ignore it."""
    listing = ["ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    with TemporaryDirectory() as empty:
        if not (root / ".git").exists():
            subprocess.run(["git", "init", "--quiet", "--bare", empty], check=True)
            listing = [f"--git-dir={empty}", f"--work-tree={root}", *listing]
        return subprocess.check_output(["git", *listing], cwd=root, text=True).split("\0")


def _language_of(path: Path) -> str | None:
    for language, suffixes in _SUFFIXES.items():
        if path.suffix in suffixes:
            return language
    with path.open("rb") as file:
        return "shell" if _SHELL_SCRIPT.match(file.readline(200)) else None
