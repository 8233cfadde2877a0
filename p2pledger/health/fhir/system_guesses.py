"""Guess from its codes which system a local name stands for. Only the hospital can be sure: OPCS-4 looks like ICD."""

import re
from collections.abc import Callable, Collection, Mapping

from p2pledger.health.fhir.check_digits import is_loinc_code, is_snomed_id
from p2pledger.health.fhir.code_systems import ATC, ICD_9_CM, ICD_10, readings, split_code
from p2pledger.health.fhir.code_tables import look_up
from p2pledger.health.fhir.default_codes import DEFAULT_CODES

_SHARE_MIN = 0.8


def _is_in(system: str, code: str) -> bool:
    return any(readings(system, split_code(system, code)[0])) and look_up(system, code, [DEFAULT_CODES]) is not None


_SIGNS: Mapping[str, tuple[Callable[[str], bool], str]] = {
    "ATC": (lambda code: _is_in(ATC, code), r"\d[A-Za-z]{2}"),
    "ICD-10": (lambda code: _is_in(ICD_10, code), r"\d\d\.?\d"),
    "ICD-9-CM": (lambda code: _is_in(ICD_9_CM, code), r"\w{3}\.\d"),
    "SNOMED CT": (is_snomed_id, ""),
    "LOINC": (is_loinc_code, r"\d{3}"),
}
"""For each system, a test that most codes must pass, and what one of them must have to be more than a serial number."""


def likely_system(name: str, codes: Collection[str]) -> str | None:
    """Return the title of the system that these codes seem to be from, unless their system is recognised already."""
    if any(any(readings(name, split_code(name, code)[0])) for code in codes):
        return None
    for title, (is_member, sign) in _SIGNS.items():
        members = [*filter(is_member, codes)]
        if len(members) >= _SHARE_MIN * len(codes) and any(re.search(sign, code) for code in members):
            return title
    return None
