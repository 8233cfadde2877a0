"""The JSON-LD `@context` of an EPCIS document: the prefixes and terms that the document defines for itself.

Remote contexts are never fetched. The meaning of the standard's own context is built in, and a document that gives one
of its terms another meaning is refused.
"""

import re
from collections.abc import Mapping
from typing import Any

from p2pledger.applications.medicines.epcis.events import FIELD_NAMES
from p2pledger.applications.medicines.epcis.vocabulary import DISPOSITIONS, ERRORS, PARTIES, STEPS, TRANSACTIONS
from p2pledger.primitives.errors import InvalidInput

Context = Mapping[str, Any]
"""The definitions in a JSON-LD `@context`, by term, as the document wrote them."""
_PROTECTED = FIELD_NAMES | STEPS.all | DISPOSITIONS.all | TRANSACTIONS.all | PARTIES.all | ERRORS.all
_STANDARD = re.compile(r"(?:epcis:|cbv:|https://(?:ref|ns)\.gs1\.org/(?:epcis|cbv)/)(?:\w+-)?(\w+)")
_OTHER_NAMES = {"source": "sourceOrDestination", "destination": "sourceOrDestination"}
"""The terms that the standard's context maps to a different name."""


def read_context(context: Any, outer: Context | None = None) -> dict[str, Any]:
    """Return the definitions in a `@context`, added to those of the enclosing one. Raises InvalidInput."""
    found = dict(outer or {})
    for part in context if isinstance(context, list) else [context]:
        if part is None:
            found.clear()
        elif isinstance(part, dict):
            found |= part
        elif not isinstance(part, str):
            raise InvalidInput("@context may only contain URLs, and objects that define prefixes and terms")
    return found


def without_standard_terms(context: Context) -> dict[str, Any]:
    """Remove the definitions that repeat the standard's context. Raises InvalidInput if one contradicts it."""
    for term, definition in context.items():
        if not term.startswith("@") and not isinstance(definition, str | dict | None):
            raise InvalidInput(f"@context: the definition of {term[:60]!r} must be a URI or an object")
        if term in _PROTECTED and not _is_standard(term, _target(definition)):
            raise InvalidInput(
                f"@context redefines {term}, which EPCIS protects; use prefixes for your own fields and values"
            )
    return {term: definition for term, definition in context.items() if term not in _PROTECTED}


def prefixes_of(context: Context) -> dict[str, str]:
    """Return the namespace that each prefix of a context stands for."""
    targets = ((term, _target(definition)) for term, definition in context.items() if not term.startswith("@"))
    return {term: target for term, target in targets if target is not None and ":" not in term}


def expanded(text: str, prefixes: Mapping[str, str]) -> str:
    """Return a compact IRI such as `acme:door` in full, and any other text unchanged."""
    prefix, separator, rest = text.partition(":")
    return prefixes[prefix] + rest if separator and prefix in prefixes and not rest.startswith("//") else text


def _target(definition: Any) -> str | None:
    target = definition.get("@id") if isinstance(definition, dict) else definition
    return target if isinstance(target, str) else None


def _is_standard(term: str, target: str | None) -> bool:
    if target == ("@type" if term == "type" else "@id") and term in ("type", "id", "eventID", "bizTransaction"):
        return True
    found = _STANDARD.fullmatch(target or "")
    return found is not None and found[1] in (term, _OTHER_NAMES.get(term))
