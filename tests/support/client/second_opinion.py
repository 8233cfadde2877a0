"""A real consent and a real request, judged by the evaluator that shares no code with the package (I-6)."""

from itertools import product
from typing import Any
from unittest.mock import patch

from p2pledger.health.consent.contracts import AccessRequest, ConsentGrant, PolicyException
from tests.support.reference import consent as reference

_HANDLES = ("compartments", "classes", "records", "authors", "encounters")


def allows(terms: ConsentGrant, request: AccessRequest) -> bool:
    """Whether a consent for any reader allows the request while it is in force."""
    parts: list[Any] = [terms, *terms.exceptions]
    values: dict[str, set[Any]] = {
        name: {"elsewhere", *getattr(request, name)}.union(*(getattr(part, name) or () for part in parts))
        for name in _HANDLES
    }
    values["months"] = {0, *(request.months or ())}
    chart = [dict(zip(values, item, strict=True)) for item in product(*values.values())]
    consent = _scope(terms) | {"revoked": False, "first": 0, "last": 2, "max_uses": 0, "base": terms.base}
    consent["exceptions"] = [_scope(one) for one in terms.exceptions]
    asked = {name: getattr(request, name) for name in (*_HANDLES, "months", "labels", "purpose")}
    with patch.object(reference, "CHART", chart):
        return not reference.objections(consent, asked, None, 1)


def _scope(part: ConsentGrant | PolicyException) -> dict[str, Any]:
    known = [purpose for purpose in part.purposes if purpose in reference.COVERED]
    return {name: getattr(part, name) for name in (*_HANDLES, "months", "labels")} | {"actors": [], "purposes": known}
