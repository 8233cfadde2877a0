"""Read the elements of a resource whose shape nobody has validated. What has an unexpected shape counts as missing."""

import math
import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from p2pledger.health.fhir.clinical.codes import CODES, PATTERNS
from p2pledger.health.fhir.dates import instants
from p2pledger.health.fhir.spans import Resource
from p2pledger.primitives.errors import InvalidInput

_SYSTEM_NAMES = {"snomed": "SNOMED CT", "loinc": "LOINC", "rxnorm": "RxNorm", "atc": "ATC", "icd-10": "ICD-10"}
_OBJECT = (dict, Mapping)
"""The check for a dict is much faster."""


def values(element: object, *paths: str) -> list[Any]:
    """Return the values at these dotted paths, descending into lists."""
    found = []
    for path in paths:
        level = [element]
        for name in path.split("."):
            inner = [one.get(name) for one in level if isinstance(one, _OBJECT)]
            level = [each for one in inner for each in (one if isinstance(one, list) else [one]) if each is not None]
            if not level:
                break
        found += level
    return found


def objects(element: object, *paths: str) -> list[Resource]:
    """Return the JSON objects at these paths."""
    return [one for one in values(element, *paths) if isinstance(one, _OBJECT)]


def texts(element: object, *paths: str) -> list[str]:
    """Return the texts and numbers at these paths."""
    return [str(one) for one in values(element, *paths) if isinstance(one, str | int | float) and one != ""]


def text(element: object, *paths: str) -> str:
    """Return the first text at these paths, or an empty one."""
    return next(iter(texts(element, *paths)), "")


def number(element: object, *paths: str) -> float | None:
    """Return the first number at these paths."""
    with suppress(ValueError):
        found = float(text(element, *paths))
        return found if math.isfinite(found) else None
    return None


def span_ms(element: object, *paths: str) -> tuple[int, int] | None:
    """Return the start and the end of the first date at these paths, if it is valid."""
    with suppress(InvalidInput):
        return instants(text(element, *paths), "date")
    return None


def concept_text(element: object, path: str) -> str:
    """Return the names of the concepts at a path. A bare code is given with its code system."""
    return ", ".join(dict.fromkeys(filter(None, map(_name, objects(element, path)))))


def has_code(element: object, path: str, table: str, system: str = "") -> bool:
    """Return whether a concept at a path has a code from a table in `CODES`, in this code system if one is given."""
    codings = objects(element, f"{path}.coding")
    return any(text(one, "code") in CODES[table] and system in ("", text(one, "system")) for one in codings)


def has_icd_code(element: object, path: str, pattern: str) -> bool:
    """Return whether a concept at a path has an ICD-10 code, of any edition, that matches one of `PATTERNS`."""
    codings = (one for one in objects(element, f"{path}.coding") if "icd-10" in text(one, "system").lower())
    return any(matches(pattern, text(one, "code")) for one in codings)


def matches(pattern: str, words: str) -> bool:
    """Return whether a text matches one of `PATTERNS`."""
    return re.search(PATTERNS[pattern], words.strip(), re.IGNORECASE) is not None


def without(pattern: str, words: str) -> str:
    """Return a text without the parts that match one of `PATTERNS`."""
    return re.sub(PATTERNS[pattern], " ", words, flags=re.IGNORECASE)


def _name(concept: Resource) -> str:
    if name := text(concept, "text", "display", "coding.display"):
        return name
    code, system = text(concept, "coding.code"), text(concept, "coding.system")
    known = next((name for part, name in _SYSTEM_NAMES.items() if part in system.lower()), system)
    return f"{code} ({known})" if code and known else code
