"""Recognise a code system under any of its URLs and OIDs. The names are in `tables/code-systems.toml`."""

import re
from collections.abc import Iterable, Iterator
from fnmatch import fnmatchcase
from functools import cache, lru_cache

import msgspec

from p2pledger.health.fhir.tables import shipped_text

ICD_10 = "http://hl7.org/fhir/sid/icd-10"
ICD_9_CM = "http://hl7.org/fhir/sid/icd-9-cm"
ICD_9_DIAGNOSES = "ICD-9-CM diagnoses"
ATC = "http://www.whocc.no/atc"
SNOMED = "http://snomed.info/sct"
LOINC = "http://loinc.org"
RXNORM = "http://www.nlm.nih.gov/research/umls/rxnorm"
NDC = "http://hl7.org/fhir/sid/ndc"
TEXT, TAG, NO_SYSTEM = "text", "tag:", "none"
"""What a table's row has in place of a system for a term, for a security label, and for a coding without a system."""

_NOT_CLINICAL = (
    "http://terminology.hl7.org/",
    "http://hl7.org/fhir/",
    "http://unitsofmeasure.org",
    "urn:ietf:",
    "urn:iso:",
)
"""Code systems for statuses, roles, units and languages, which need no classification."""
_CLINICAL = ("http://hl7.org/fhir/sid/", "http://hl7.org/fhir/ndfrt")
_OID = re.compile(r"[012](\.\d+){3,}")
_NAME_MAX = 300
"""How much of a name is matched against patterns, some of which take quadratic time."""


class _System(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An entry of the data file, which explains the fields."""

    url: str
    title: str = ""
    oid: str = ""
    aliases: tuple[str, ...] = ()
    editions: tuple[str, ...] = ()
    prefixed: dict[str, str] = {}
    words: str = "(?!)"
    unless: str = "(?!)"
    codes: str = "(?!)"
    newborns: str = "(?!)"


@cache
def _systems() -> list[_System]:
    return msgspec.convert(msgspec.toml.decode(shipped_text("code-systems.toml"))["system"], list[_System])


@lru_cache(maxsize=1024)
def canonical(name: str) -> str:
    """Return the one name under which tables keep the rows of a code system."""
    name = _tidied(name)
    if name.startswith(TAG):
        return name
    for system in _candidates(name):
        if _matches(name, (system.url.lower(), f"urn:oid:{system.oid or '-'}", *system.aliases)):
            return system.url
    return name or NO_SYSTEM


def readings(name: str, code: str) -> Iterator[tuple[str, str]]:
    """Yield the system and code that a national edition's code has in the classification that it is an edition of."""
    for system, prefix in _editions(name):
        plain = code.strip().upper().replace(" ", "")
        if plain.startswith(prefix) and re.fullmatch(system.codes, plain[len(prefix) :]):
            yield system.url, plain[len(prefix) :]


def is_newborn_care(name: str, code: str) -> bool:
    """Return whether a code is in a chapter about newborns, whose titles mention a pregnancy that is not their own."""
    read = [one for part in split_code(name, code) for one in readings(name, part)]
    return any(system.url == url and re.match(system.newborns, plain) for system in _systems() for url, plain in read)


def split_code(name: str, code: str) -> list[str]:
    """Return the ICD-10 codes in a pair such as `B22.0+ F02.4*`, without their marks. Other codes stay as they are."""
    if not any(system.url == ICD_10 for system, _ in _editions(name)):
        return [code]
    parts = re.findall(r"[0-9A-Z.]+", code.upper())
    return [part for part in parts if any(readings(name, part))] or [code]


@lru_cache(maxsize=1024)
def _editions(name: str) -> tuple[tuple[_System, str], ...]:
    """Return the systems of which this name may be an edition, each with the prefix of the edition's codes."""
    name, found = _tidied(name), list[tuple[_System, str]]()
    for system in () if name.startswith(TAG) else _candidates(name):
        is_named = any(re.search(system.words, one[:_NAME_MAX].lower()) for one in (name, canonical(name)))
        if is_named or _matches(name, system.editions):
            found.append((system, ""))
        found += ((system, prefix) for pattern, prefix in system.prefixed.items() if _matches(name, [pattern]))
    return tuple(found)


def url_of_title(title: str) -> str | None:
    """Return the URL for a title such as `ICD-10` or `snomed-ct`, or None if no system has that title."""
    found = (one.url for one in _systems() if one.title and _letters(one.title) == _letters(title))
    return next(found, None)


def url_of_oid(oid: str) -> str | None:
    """Return the URL that FHIR prescribes in place of an OID, if we know one."""
    return next((one.url for one in _systems() if oid and one.oid == oid), None)


@lru_cache(maxsize=1024)
def is_clinical_system(system: str) -> bool:
    """Return whether a code system needs classifying, unlike those for statuses, roles, units and languages."""
    known = canonical(system)
    return known.startswith(_CLINICAL) or not known.startswith(_NOT_CLINICAL) or bool(_editions(known))


def _candidates(name: str) -> Iterator[_System]:
    return (one for one in _systems() if not re.search(one.unless, name[:_NAME_MAX].lower()))


def _tidied(name: str) -> str:
    name = name.strip().rstrip("/").replace("https://", "http://")
    return f"urn:oid:{name}" if _OID.fullmatch(name) else name


def _matches(name: str, patterns: Iterable[str]) -> bool:
    return any(fnmatchcase(name[:_NAME_MAX].lower(), pattern) for pattern in patterns)


def _letters(title: str) -> str:
    return re.sub(r"[-_ ]", "", title.lower())
