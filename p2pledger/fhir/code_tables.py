"""Tables that say which clinical codes are sensitive. Each row has a code system, a code or code prefix, and labels.

A custodian's own tables come before the built-in one (`default_codes`). The most specific row in any table wins, and in
a tie the earlier table wins. The label `N` means that a code is not sensitive, and the code `*` matches the rest of a
system. A code that matches no row is unclassified, and is counted and reported.

Three names can stand in place of a code system. Under `text`, the code is a term (`terms`), which is looked for in the
names of concepts that have no known code. Under `tag:SYSTEM`, it is a security label that a server has made up itself.
`none` is the system of a coding that gives none.
"""

import hashlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any

from p2pledger.fhir.concepts import Concept, concepts
from p2pledger.fhir.resources import objects_in
from p2pledger.fhir.sensitivity import LABELS, Label
from p2pledger.fhir.terms import Term, TermIndex, index_terms, labels_of_text
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import read_json
from p2pledger.primitives.table import read_rows

ICD_10 = "http://hl7.org/fhir/sid/icd-10"
NDC = "http://hl7.org/fhir/sid/ndc"
TEXT, TAG, NO_SYSTEM = "text", "tag:", "none"
UNDECIDED = "?"
"""The label of a row that somebody has yet to classify. Such a row is skipped."""
UNCLASSIFIED = "unclassified.csv"
"""The table to which unknown codes are added as undecided rows."""
COLUMNS = ("system|code system", "code", "label|labels")
_ALIASES: Mapping[str, str] = {
    "": NO_SYSTEM,
    "urn:oid:2.16.840.1.113883.6.69": NDC,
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
    terms: TermIndex = field(default_factory=dict)
    more: Mapping[str, Callable[[], "CodeTable"]] = field(default_factory=dict)
    """For some systems, a function that returns further rows. They are loaded only when a record needs them."""

    def __hash__(self) -> int:
        return hash(self.name)

    @staticmethod
    def of(name: str, rows: Iterable[tuple[str, str, Labels]]) -> "CodeTable":
        """Build a table from rows of system, code (`F1*` for a prefix) and labels. The last of duplicate rows wins."""
        codes: dict[str, dict[str, Labels]] = {}
        beginnings: dict[str, dict[str, Labels]] = {}
        terms = list[Term]()
        for system, code, labels in rows:
            known = _system(system)
            if known == TEXT:
                terms.append(Term.of(code, labels))
            elif code.endswith("*"):
                spellings = _spellings(known, code[:-1])
                beginnings.setdefault(known, {}).update(dict.fromkeys(spellings, labels))
            else:
                codes.setdefault(known, {}).update(dict.fromkeys(_spellings(known, code), labels))
        return CodeTable(name, codes, beginnings, index_terms(terms))

    def find(self, system: str, code: str) -> tuple[int, Labels] | None:
        """Return the specificity and the labels of the best row for a code, or None if no row matches."""
        exact = self.codes.get(system, {}).get(code)
        if exact is not None:
            return len(code) + 1, exact
        beginnings = self.beginnings.get(system, {})
        for length in range(len(code), -1, -1) if beginnings else ():
            if code[:length] in beginnings:
                return length, beginnings[code[:length]]
        found = self.more[system]().find(system, code) if system in self.more else None
        # These rows were classified by their names alone, so even the `*` of an earlier table overrides an `N`.
        return (-1, found[1]) if found is not None and found[1] == ("N",) else found


def judge(resource: Mapping[str, Any], tables: Sequence[CodeTable]) -> tuple[set[Label], bool]:
    """Return the security labels that a resource's codes and names imply, and whether the resource is unclassified.

    It is unclassified if it has clinical codes, but none that a code table knows. Codes count at any depth, except in
    `meta`. The names of a concept count only if no table knows any of its codes.
    """
    found: set[Label] = set()
    is_clinical, known = False, set[tuple[str, str]]()
    for system, code in codings({name: member for name, member in resource.items() if name != "meta"}):
        if (labels := look_up(system, code, tables)) is not None:
            found.update(labels)
            known.add((system, code))
        is_clinical |= is_clinical_system(system)
    for concept in concepts(resource):
        if any(code and (system, code) in known for system, code, _ in concept.codings):
            continue
        if (names := concept.names) and not is_known(concept, tables):
            found.update(*(labels_of_text(name, _term_indexes(tables)) for name in names))
    return found - {"N"}, is_clinical and not known


def look_up(system: str, code: str, tables: Sequence[CodeTable]) -> Labels | None:
    """Return the labels of the most specific row for a code, or None if no table knows it."""
    known = _system(system)
    rows = [row for table in tables for one in _spellings(known, code) if (row := table.find(known, one)) is not None]
    return max(rows, key=lambda row: row[0])[1] if rows else None


def is_known(concept: Concept, tables: Sequence[CodeTable]) -> bool:
    """Return whether a table knows any code of a concept."""
    return any(code and look_up(system, code, tables) is not None for system, code, _ in concept.codings)


def tag_labels(tables: Sequence[CodeTable]) -> Callable[[str, str], Labels | None]:
    """Return the function with which `sensitivity` looks up a server's own security labels in these tables."""
    return lambda system, code: look_up(TAG + (system or NO_SYSTEM), code, tables)


def _term_indexes(tables: Sequence[CodeTable]) -> list[TermIndex]:
    return [table.more[TEXT]().terms if TEXT in table.more else table.terms for table in tables]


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
    if last.startswith("icd-10") and "pcs" not in last and not name.startswith(TAG):
        return ICD_10
    return _ALIASES.get(name, name)


def _spellings(system: str, code: str) -> tuple[str, ...]:
    """Return the forms under which a code is stored and looked up. An NDC also has the form 5-4-2, with hyphens."""
    code = code.replace(".", "").strip().upper()
    if system != NDC:
        return (code,)
    if "-" in code:
        splits = [code.split("-")]
    else:  # Ten digits can be split in three ways. The FDA assigns codes so that only one of them exists.
        cuts = {10: ((4, 8), (5, 8), (5, 9)), 11: ((5, 9),)}.get(len(code), ())
        splits = [[code[:first], code[first:second], code[second:]] for first, second in cuts]
    padded = ("-".join(part and part.zfill(size) for part, size in zip(one, (5, 4, 2), strict=False)) for one in splits)
    return (code, *padded)


def is_clinical_system(system: str) -> bool:
    """Return whether a code system needs classifying, unlike those for statuses, roles, units and languages."""
    known = _system(system)
    return known.startswith(_CLINICAL) or not known.startswith(_NOT_CLINICAL)


# A custodian's own files


def read_table(text: str, name: str) -> CodeTable:
    """Parse a CSV table with the columns code system, code and label. Multiple labels are joined with `+`.

    Raises InvalidInput, naming the line.
    """
    listed = read_rows(text, name, COLUMNS)
    rows = [_row(cells, f"{name}, line {line}") for line, cells in listed if cells[2] != UNDECIDED]
    # Undecided rows are added all the time. They change no label, so they must not change the table's name.
    return CodeTable.of(_named(name, repr(rows) if name == UNCLASSIFIED else text), rows)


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


def _row(cells: Sequence[str], where: str) -> tuple[str, str, Labels]:
    system, code, label = cells
    if system == TEXT:
        try:
            Term.of(code, ())
        except InvalidInput as error:
            raise InvalidInput(f"{where}: {error}") from error
    return system, code, labels_in(label, where)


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
