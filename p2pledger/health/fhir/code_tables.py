"""Tables that say which clinical codes are sensitive. Each row has a code system, a code or code prefix, and labels.

A custodian's own tables come before the built-in one (`default_codes`). The most specific row in any table wins, and in
a tie the earlier table wins. The label `N` means that a code is not sensitive, and the code `*` matches the rest of a
system. A code that matches no row is unclassified, and is counted and reported.

Three names can stand in place of a code system. Under `text`, the code is a term (`terms`), which is looked for in the
names of concepts that have no known code. Under `tag:SYSTEM`, it is a security label that a server has made up itself.
`none` is the system of a coding that gives none.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any, NamedTuple, TypeVar

from p2pledger.health.fhir.code_systems import (
    NDC,
    NO_SYSTEM,
    TAG,
    TEXT,
    canonical,
    is_clinical_system,
    is_newborn_care,
    readings,
    split_code,
)
from p2pledger.health.fhir.concepts import Concept, concepts
from p2pledger.health.fhir.resources import objects_in
from p2pledger.health.fhir.sensitivity import LABELS, Label
from p2pledger.health.fhir.terms import Term, TermIndex, index_terms, labels_of_text
from p2pledger.moved import names_of
from p2pledger.primitives.errors import InvalidInput

UNDECIDED = "?"
"""The label of a row that somebody has yet to classify. Such a row is skipped."""
UNCLASSIFIED = "unclassified.csv"
"""The table to which unknown codes are added as undecided rows."""
_ORDINARY, _ORDINARY_UNLESS_NAMED = -1, -2
"""The ranks of codes that are ordinary because nothing made them sensitive. Any row overrides these, even a `*`."""
_PREFIX_MAX = 5
_RESULTS_MAX, _CACHED_TEXT_MAX = 20_000, 256

T = TypeVar("T")
_Results = dict[tuple[object, tuple[str, ...]], Any]
Labels = tuple[Label, ...]


class Match(NamedTuple):
    """What a table says about a code."""

    rank: int
    """The higher, the more specific the row is."""
    labels: Labels
    is_final: bool
    """False if the names of the concept can add further labels."""


class PackedCodes:
    """A set of codes that stays in the sorted lines of its file, so a million codes load at once and take 15 MB."""

    def __init__(self, text: str) -> None:
        self._lines = [f" {line} " for line in text.splitlines()]
        self._has_prefixes = "*" in text

    def __contains__(self, code: str) -> bool:
        after = bisect_right(self._lines, f" {code}!")
        return after > 0 and " " not in code and f" {code} " in self._lines[after - 1]

    def has_prefix_of(self, code: str) -> bool:
        """Return whether an entry such as `I10*` covers the code."""
        return self._has_prefixes and any(f"{code[:length]}*" in self for length in range(1, _PREFIX_MAX + 1))


@dataclass(frozen=True, slots=True)
class CodeTable:
    """A mapping from codes to labels. Dots and case are ignored, so F32.1 and f321 are the same code."""

    name: str
    """The name that manifests record for this table: the file's name and a prefix of its SHA-256."""
    codes: Mapping[str, Mapping[str, Labels]]
    """Labels by code system and exact code."""
    beginnings: Mapping[str, Mapping[str, Labels]]
    """Labels by code system and code prefix."""
    terms: TermIndex = field(default_factory=TermIndex)
    more: Mapping[str, Callable[[], "CodeTable"]] = field(default_factory=dict)
    """For some systems, a function that returns further rows. They are loaded only when a record needs them."""
    ordinary: Mapping[str, PackedCodes] = field(default_factory=dict)
    """The remaining codes of each classification from which the table was derived."""
    reads_names: bool = False
    """Whether names still count. A whole release has broad codes such as "Referral", whose text says what for."""
    systems: Mapping[str, str] = field(default_factory=dict)
    """For each of a hospital's own names of code systems, the system that it stands for."""
    problems: tuple[str, ...] = ()
    """Why the table cannot do all that its author meant, each with the file and the row."""
    waiting_tags: tuple[tuple[str, str], ...] = ()
    """The security labels in its undecided rows."""
    identity: object = field(default_factory=object, init=False, repr=False, compare=False)
    """Stands for the table in a cache's keys, which must not keep a replaced table in memory."""

    @property
    def is_empty(self) -> bool:
        return not (self.codes or self.beginnings or self.terms.by_stem or self.ordinary or self.systems)

    def __hash__(self) -> int:
        return hash(self.name)

    @staticmethod
    def of(name: str, rows: Iterable[tuple[str, str, Labels]]) -> "CodeTable":
        """Build a table from rows of system, code (`F1*` for a prefix) and labels. The last of duplicate rows wins."""
        codes: dict[str, dict[str, Labels]] = {}
        beginnings: dict[str, dict[str, Labels]] = {}
        terms = list[Term]()
        for system, code, labels in rows:
            known = canonical(system)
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
        return None

    def match(self, system: str, code: str) -> Match | None:
        """Look a code up in the rows, then among the ordinary codes, and then in the tables that load on demand."""
        if (row := self.find(system, code)) is not None:
            return Match(*row, is_final=not self.reads_names)
        if (ordinary := self.ordinary.get(system)) is not None:
            is_listed = code in ordinary or (system == NDC and code.rpartition("-")[0] in ordinary)
            if is_listed and not self.reads_names:
                return Match(_ORDINARY, ("N",), is_final=True)
            if is_listed or ordinary.has_prefix_of(code):
                return Match(_ORDINARY_UNLESS_NAMED, ("N",), is_final=False)
        return self.more[system]().match(system, code) if system in self.more and system != TEXT else None


def judge(resource: Mapping[str, Any], tables: Sequence[CodeTable]) -> tuple[set[Label], bool]:
    """Return the security labels that a resource's codes and names imply, and whether the resource is unclassified.

    It is unclassified if it has clinical codes, but none that a code table knows. Codes count at any depth, except in
    `meta`. The names of a concept count unless a table has the final word on one of its codes.
    """
    content = {name: member for name, member in resource.items() if name != "meta"}
    known = _known_results(*(table.identity for table in tables))
    matches = {coding: _cached(known, best_match, coding, tables) for coding in codings(content)}
    found = {label for match in matches.values() if match for label in match.labels}
    for concept in concepts(resource):
        own = (matches.get((system, code)) for system, code, _ in concept.codings if code)
        if not any(match and match.is_final for match in own):
            found |= _by_names(concept, tables, known)
    return found - {"N"}, not any(matches.values()) and any(is_clinical_system(system) for system, _ in matches)


@lru_cache(maxsize=4)
def _known_results(*_identities: object) -> _Results:
    """Return the cache for these tables. A hospital's records use the same few thousand codes again and again."""
    return {}


def _cached(known: _Results, compute: Callable[..., T], texts: tuple[str, ...], tables: Sequence[CodeTable]) -> T:
    try:
        result: T = known[compute, texts]
    except KeyError:
        result = compute(*texts, tables)
        if len(known) >= _RESULTS_MAX:
            known.clear()
        if sum(map(len, texts)) <= _CACHED_TEXT_MAX:
            known[compute, texts] = result
    return result


def _by_name(name: str, tables: Sequence[CodeTable]) -> Labels:
    return tuple(labels_of_text(name, term_indexes(tables)))


def _by_names(concept: Concept, tables: Sequence[CodeTable], known: _Results) -> set[Label]:
    displays = {display for _, _, display in concept.codings if display}
    found = {label for name in displays for label in _cached(known, _by_name, (name,), tables)}
    for text in concept.names - displays:  # Free text may be personal, so it is not cached.
        found.update(_by_name(text, tables))
    if "SEX" in found and any(is_newborn_care(_meant(system, tables), code) for system, code, _ in concept.codings):
        found.remove("SEX")
    return found


def look_up(system: str, code: str, tables: Sequence[CodeTable]) -> Labels | None:
    """Return the labels of the most specific row for a code, or None if no table knows it."""
    match = best_match(system, code, tables)
    return None if match is None else match.labels


def best_match(system: str, code: str, tables: Sequence[CodeTable]) -> Match | None:
    """Look a code up under its system's own name, and in the classification of which that is an edition."""
    own, meant = canonical(system), _meant(system, tables)
    parts = split_code(meant, code)
    if parts != [code]:  # A row may spell a code with its marks, or a pair of codes, just as the records do.
        exact = (table.codes.get(own, {}).get(_spellings(own, code)[0]) for table in tables)
        if labels := next(filter(None, exact), None):
            return Match(len(code), labels, is_final=True)
    found = [_best_of(own, meant, part, tables) for part in parts]
    return found[0] if len(found) == 1 else _joined(found)


def _meant(system: str, tables: Sequence[CodeTable]) -> str:
    """Return the system that a hospital has declared this name to stand for, or else the name itself."""
    own = canonical(system)
    return next((table.systems[own] for table in tables if own in table.systems), system)


def _best_of(own: str, meant: str, code: str, tables: Sequence[CodeTable]) -> Match | None:
    """Return the most specific match. One from another system's rows is final only if it is a written exception.

    Otherwise, recognising a further system would show the records that their names have hidden until then.
    """
    spelt = dict.fromkeys([*readings(meant, code), (canonical(meant), code), (own, code)])
    keys = [(system, one) for system, plain in spelt for one in _spellings(system, plain)]
    matches = [(match, key[0]) for table in tables for key in keys if (match := table.match(*key)) is not None]
    if not matches:
        return None
    best, system = max(matches, key=lambda pair: pair[0].rank)
    is_exception = best.labels == ("N",) and best.rank > _ORDINARY
    return best if system == own or is_exception else best._replace(is_final=False)


def _joined(parts: Sequence[Match | None]) -> Match | None:
    """Return the match for a pair of codes, which is ordinary only if both are."""
    labels = tuple(sorted({label for part in parts if part for label in part.labels} - {"N"}))
    is_final = all(part and part.is_final for part in parts)
    return Match(0, labels or ("N",), is_final) if labels or all(parts) else None


def is_known(concept: Concept, tables: Sequence[CodeTable]) -> bool:
    """Return whether a table knows any code of a concept."""
    return any(code and look_up(system, code, tables) is not None for system, code, _ in concept.codings)


def tag_labels(tables: Sequence[CodeTable]) -> Callable[[str, str], Labels | None]:
    """Return the function with which `sensitivity` looks up a server's own security labels in these tables."""
    return lambda system, code: look_up(TAG + (system or NO_SYSTEM), code, tables)


def term_indexes(tables: Sequence[CodeTable]) -> list[TermIndex]:
    """Return the terms of each table."""
    return [table.more[TEXT]().terms if TEXT in table.more else table.terms for table in tables]


def codings(value: Any) -> Iterator[tuple[str, str]]:
    """Yield (system, code) for every coding at any depth. The system is empty if it is not given."""
    for one, _ in objects_in(value):
        if "code" in one and isinstance(code := one["code"], str) and isinstance(system := one.get("system", ""), str):
            yield system, code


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


def labels_in(text: str, where: str) -> Labels:
    """Parse labels written like `PSY+R`. Raises InvalidInput for an unknown label."""
    names = text.upper().replace(" ", "").split("+")
    unknown = [name for name in names if name not in LABELS]
    if unknown:
        raise InvalidInput(f"{where}: {unknown[0]!r} is not an HL7 sensitivity code, such as PSY, HIV, R or N")
    return tuple(LABELS[name] for name in names)


__getattr__ = names_of(__name__)
