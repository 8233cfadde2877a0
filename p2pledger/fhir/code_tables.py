"""Which clinical codes are about something sensitive: tables of code system, code or beginning of a code, and label.

A custodian's own tables stand before the one that we ship (`default_codes`). The most exact row of all decides; of two
as exact, the earlier table's. `N` says that a code is not sensitive, and `*` alone is about the rest of a system: a
code of which no row says anything has not been judged, which is counted and told.
"""

import hashlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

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
"""States, roles, units and languages: nothing that a table would have to judge."""
_CLINICAL = ("http://hl7.org/fhir/sid/", "http://hl7.org/fhir/ndfrt")

Labels = tuple[Label, ...]


@dataclass(frozen=True, slots=True)
class CodeTable:
    """Labels of codes. Codes are compared without dots and case, so that F32.1 and f321 are one."""

    name: str
    """What a manifest says who judged: the file's name with the beginning of its SHA-256."""
    codes: Mapping[str, Mapping[str, Labels]]
    """Code system to code to labels."""
    beginnings: Mapping[str, Mapping[str, Labels]]
    """Code system to beginning of a code to labels."""

    @staticmethod
    def of(name: str, rows: Iterable[tuple[str, str, Labels]]) -> "CodeTable":
        """From rows of system, code (`F1*` for all that begin so) and labels; the last of equal rows holds."""
        codes: dict[str, dict[str, Labels]] = {}
        beginnings: dict[str, dict[str, Labels]] = {}
        for system, code, labels in rows:
            part = beginnings if code.endswith("*") else codes
            part.setdefault(_system(system), {})[_spelled(code.removesuffix("*"))] = labels
        return CodeTable(name, codes, beginnings)

    def find(self, system: str, code: str) -> tuple[int, Labels] | None:
        """How exactly the table knows a code, and its labels; None where no row is about it."""
        exact = self.codes.get(system, {}).get(code)
        if exact is not None:
            return len(code) + 1, exact
        beginnings = self.beginnings.get(system, {})
        for length in range(len(code), -1, -1):
            if code[:length] in beginnings:
                return length, beginnings[code[:length]]
        return None


def judge(resource: Mapping[str, Any], tables: Sequence[CodeTable]) -> tuple[set[Label], bool]:
    """What the codes of a resource say, and whether it has clinical codes of which no table knows any.

    At any depth, but not in its tags.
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
    """(system, code) of every coding at any depth; an empty system where it says none."""
    if isinstance(value, dict):
        system, code = value.get("system", ""), value.get("code")
        if isinstance(system, str) and isinstance(code, str):
            yield system, code
        for member in value.values():
            yield from codings(member)
    elif isinstance(value, list):
        for item in value:
            yield from codings(item)


def _system(name: str) -> str:
    """One name for the spellings of a code system; the national editions of ICD-10 have the same chapters."""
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
    """A table in CSV: code system, code, label; labels are joined by `+`.

    Raises InvalidInput naming the line.
    """
    return CodeTable.of(_named(name, text), _rows(text, name))


def read_value_set(text: str, name: str, label: str) -> CodeTable:
    """All codes of a FHIR ValueSet, with one label. Raises InvalidInput naming what only a terminology server knows."""
    document = read_json(text, f"a ValueSet in {name}")
    if not isinstance(document, dict) or document.get("resourceType") != "ValueSet":
        raise InvalidInput(f"{name} is no ValueSet")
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
    """The labels in a text like `PSY+R`; raises InvalidInput for one that there is not."""
    names = text.upper().replace(" ", "").split("+")
    unknown = [name for name in names if name not in LABELS]
    if unknown:
        raise InvalidInput(f"{where}: {unknown[0]!r} is no sensitivity code of HL7, like PSY, HIV, R or N")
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
