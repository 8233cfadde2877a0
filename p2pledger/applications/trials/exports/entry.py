"""The result type and the size limits that all readers of exports share."""

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from hashlib import sha256
from typing import Any

from p2pledger.applications.trials.design import canonical
from p2pledger.primitives.errors import InvalidInput

WHOLE_CHARACTERS_MAX = 256 * 1024 * 1024
"""The most characters in a JSON export, which has to be parsed in one piece. Other formats are streamed."""
ROW_CHARACTERS_MAX = 64 * 1024 * 1024
"""The limit for one row. ODM exports can embed uploaded files, and REDCap projects can have thousands of fields."""


@dataclass(frozen=True, slots=True)
class ExportEntry:
    """A row of clinical data as a format's parser found it, before the checks that apply to every format."""

    where: str
    """The file and the line or row, for error messages."""
    participant: object
    values: Mapping[str, Any]
    context: Mapping[str, Any] | None = None


def fingerprint(value: object) -> str:
    """Return the SHA-256 hash of a value's canonical JSON, in hex."""
    return sha256(canonical(value)).hexdigest()


def numbered(names: Iterable[str], where: str) -> list[str]:
    """Make repeated names unique by appending #2, #3 and so on. Raise InvalidInput if such a name is already taken."""
    seen, unique = Counter[str](), []
    for name in names:
        seen[name] += 1
        unique.append(name if seen[name] == 1 else f"{name}#{seen[name]}")
    if len(set(unique)) != len(unique):
        raise InvalidInput(f"{where}: fields with the same name are numbered NAME#2, but that name is taken; rename it")
    return unique
