"""Tables that say which clinical codes are sensitive. Each row has a code system, a code or code prefix, and labels.

A custodian's own tables come before the built-in one (`default_codes`). The most specific row in any table wins, and in
a tie the earlier table wins. The label `N` means that a code is not sensitive, and the code `*` matches the rest of a
system. A code that matches no row is unclassified, and records with only such codes are counted and reported.
"""

import hashlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from p2pledger.fhir.resources import objects_in
from p2pledger.fhir.sensitivity import LABELS, Label
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import read_json
from p2pledger.primitives.table import read_rows

ICD_10 = "http://hl7.org/fhir/sid/icd-10"
_ALIASES: Mapping[str, str] = {
    "urn:oid:2.16.840.1.113883.6.96": "http://snomed.info/sct",
    "urn:oid:2.16.840.1.113883.6.1": "http://loinc.org",
    "urn:oid:2.16.840.1.113883.6.88": "http://www.nlm.nih.gov/research/umls/rxnorm",
    "urn:oid:2.16.840.1.113883.6.73": "http://www.whocc.no/atc",
    "urn:oid:2.16.840.1.113883.6.3": ICD_10,
    "urn:oid:2.16.840.1.113883.6.90": ICD_10,
}
_NOT_CLINICAL = (
    "http://terminology.hl7.org/",
    "http://hl7.org/fhir/",
    "http://unitsofmeasure.org",
    "urn:ietf:",
    "urn:iso:",
)
"""Code systems for statuses, roles, units and languages, which need no classification."""
_CLINICAL = ("http://hl7.org/fhir/sid/", "http://hl7.org/fhir/ndfrt")

Labels = tuple[Label, ...]


@dataclass(frozen=True, slots=True)
class CodeTable:
    """A mapping from codes to labels. Dots and case are ignored, so F32.1 and f321 are the same code."""

    name: str
    """The name that manifests record for this table: the file's name and a prefix of its SHA-256."""
    codes: Mapping[str, Mapping[str, Labels]]
    """Labels by code system and exact code."""
    beginnings: Mapping[str, Mapping[str, Labels]]
    """Labels by code system and code prefix."""

    def __hash__(self) -> int:
        return hash(self.name)

    @staticmethod
    def of(name: str, rows: Iterable[tuple[str, str, Labels]]) -> "CodeTable":
        """Build a table from rows of system, code (`F1*` for a prefix) and labels. The last of duplicate rows wins."""
        codes: dict[str, dict[str, Labels]] = {}
        beginnings: dict[str, dict[str, Labels]] = {}
        for system, code, labels in rows:
            part = beginnings if code.endswith("*") else codes
            part.setdefault(_system(system), {})[_spelled(code.removesuffix("*"))] = labels
        return CodeTable(name, codes, beginnings)

    def find(self, system: str, code: str) -> tuple[int, Labels] | None:
        """Return the specificity and the labels of the best row for a code, or None if no row matches."""
        exact = self.codes.get(system, {}).get(code)
        if exact is not None:
            return len(code) + 1, exact
        beginnings = self.beginnings.get(system, {})
        for length in range(len(code), -1, -1) if beginnings else ():
            if code[:length] in beginnings:
                return length, beginnings[code[:length]]
        return None


def judge(resource: Mapping[str, Any], tables: Sequence[CodeTable]) -> tuple[set[Label], bool]:
    """Return the security labels that a resource's clinical codes imply, and whether the resource is unclassified.

    It is unclassified if it has clinical codes, but none that a code table knows. Codes count at any depth, except in
    `meta`.
    """
    found: set[Label] = set()
    is_clinical = is_judged = False
    for system, code in codings({name: member for name, member in resource.items() if name != "meta"}):
        known = _system(system)
        rows = [row for table in tables if (row := table.find(known, _spelled(code))) is not None]
        if rows:
            found.update(max(rows, key=lambda row: row[0])[1])
            is_judged = True
        is_clinical |= _is_clinical(known)
    return found - {"N"}, is_clinical and not is_judged


def codings(value: Any) -> Iterator[tuple[str, str]]:
    """Yield (system, code) for every coding at any depth. The system is empty if it is not given."""
    for one, _ in objects_in(value):
        if "code" in one and isinstance(code := one["code"], str) and isinstance(system := one.get("system", ""), str):
            yield system, code


@lru_cache(maxsize=256)
def _system(name: str) -> str:
    """Normalise the name of a code system. National editions of ICD-10 share its chapters, and so its name."""
    name = name.strip().rstrip("/").replace("https://", "http://")
    last = name.rsplit("/", 1)[-1].lower()
    if last.startswith("icd-10") and "pcs" not in last:
        return ICD_10
    return _ALIASES.get(name, name)


def _spelled(code: str) -> str:
    return code.replace(".", "").strip().upper()


def _is_clinical(system: str) -> bool:
    return system.startswith(_CLINICAL) or not system.startswith(_NOT_CLINICAL)


# A custodian's own files


def read_table(text: str, name: str) -> CodeTable:
    """Parse a CSV table with the columns code system, code and label. Multiple labels are joined with `+`.

    Raises InvalidInput, naming the line.
    """
    return CodeTable.of(_named(name, text), _rows(text, name))


def read_value_set(text: str, name: str, label: str) -> CodeTable:
    """Build a table that gives one label to all codes of a FHIR ValueSet.

    Raises InvalidInput, naming the element, if the value set can only be expanded by a terminology server.
    """
    document = read_json(text, f"a ValueSet in {name}")
    if not isinstance(document, dict) or document.get("resourceType") != "ValueSet":
        raise InvalidInput(f"{name} is not a FHIR ValueSet")
    labels = labels_in(label, name)
    found = list(_expanded(document.get("expansion"))) or list(_composed(document.get("compose"), name))
    if not found:
        raise InvalidInput(f"{name} lists no codes")
    return CodeTable.of(_named(name, text), [(system, code, labels) for system, code in found])


def _named(name: str, text: str) -> str:
    return f"{name}@{hashlib.sha256(text.encode()).hexdigest()[:16]}"


def _rows(text: str, name: str) -> Iterator[tuple[str, str, Labels]]:
    for line, (system, code, label) in read_rows(text, name, ("system|code system", "code", "label|labels")):
        yield system, code, labels_in(label, f"{name}, line {line}")


def labels_in(text: str, where: str) -> Labels:
    """Parse labels written like `PSY+R`. Raises InvalidInput for an unknown label."""
    names = text.upper().replace(" ", "").split("+")
    unknown = [name for name in names if name not in LABELS]
    if unknown:
        raise InvalidInput(f"{where}: {unknown[0]!r} is not an HL7 sensitivity code, such as PSY, HIV, R or N")
    return tuple(LABELS[name] for name in names)


def _expanded(expansion: Any) -> Iterator[tuple[str, str]]:
    if isinstance(expansion, dict):
        yield from codings(expansion.get("contains"))


def _composed(compose: Any, name: str) -> Iterator[tuple[str, str]]:
    parts = compose if isinstance(compose, dict) else {}
    if parts.get("exclude"):
        raise InvalidInput(f"{name}: compose.exclude needs a terminology server; use an expanded value set")
    included = parts.get("include")
    for number, include in enumerate(included if isinstance(included, list) else ()):
        concepts = include.get("concept") if isinstance(include, dict) else None
        codes = [one.get("code") for one in concepts if isinstance(one, dict)] if isinstance(concepts, list) else []
        if not codes or include.get("filter") or include.get("valueSet"):
            where = f"{name}: compose.include[{number}]"
            raise InvalidInput(f"{where} needs a terminology server; use an expanded value set")
        yield from ((str(include.get("system")), str(code)) for code in codes)
