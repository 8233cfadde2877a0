"""Derive a table from the snapshot files of SNOMED CT (RF2): one edition, with any extensions and translations.

A concept is sensitive if it is below a root, is defined by a sensitive concept ("history of", "due to"), has a listed
ingredient, maps to a sensitive ICD-10 code, or has a built-in term in its English name. A retired concept has the
labels of its successors, since old records still use it.
"""

import re
from collections import defaultdict
from collections.abc import Container, Iterator, Sequence
from functools import cache, partial
from sys import intern

from p2pledger.custodian.terminology.derived import DerivedTable
from p2pledger.custodian.terminology.graph import Graph, inherited, of_ingredients, of_narrowest_roots, reachable
from p2pledger.custodian.terminology.names import distinctive_names
from p2pledger.custodian.terminology.release_files import ReleaseFile, named, sources_of
from p2pledger.custodian.terminology.roots import Roots
from p2pledger.health.fhir.code_systems import ICD_10, SNOMED
from p2pledger.health.fhir.code_tables import look_up
from p2pledger.health.fhir.default_codes import DEFAULT_CODES
from p2pledger.health.fhir.sensitivity import Label
from p2pledger.primitives.errors import InvalidInput

FILES = r"x?(sct|der)2_.*\.txt"
_IS_A, _FULL_NAME = "116680003", "900000000000003001"
_DEFINED_BY = frozenset({"246090004", "363589002", "363702006", "42752001", "246075003"})
"""Associated finding, associated procedure, has focus, due to, causative agent."""
_MADE_OF = frozenset({"127489000", "762949000", "738774007", "774160008", "10362801000001104"})
"""Active ingredient, precise active ingredient, modification of, contains clinical drug, and the UK's ingredient."""
_SUCCESSORS = frozenset(
    {"900000000000523009", "900000000000526001", "900000000000527005", "900000000000528000"}
    | {"900000000000530003", "1186921001", "1186924009"}
)
"""Possibly equivalent to, replaced by, same as, was a; alternative, possibly replaced by, partially equivalent to."""
_ICD_10_MAPS = frozenset({"447562003", "6011000124106", "999002271000000101"})
"""The international, US and UK maps. The UK's file also maps to OPCS-4, whose codes look alike."""
_TAG = re.compile(r" \(([^()]*)\)$")
_MEDICINE = re.compile("product|drug|substance")


def derive(files: Sequence[ReleaseFile], roots: Roots) -> Iterator[DerivedTable]:
    """Yield the table. Raises InvalidInput."""
    for kind in (one for one in ("Concept", "Description", "Relationship") if not _snapshots(files, one)):
        raise InvalidInput(
            f"{sources_of(files)} has no file sct2_{kind}_Snapshot*.txt. Name the whole edition with its Snapshot "
            "folder, together with any extension or translation"
        )
    table, retired = DerivedTable(SNOMED, sources_of(files)), set[str]()
    for code, active in _rows(files, "Concept", "id", "active"):
        table.codes.add(intern(code))
        if active == "0":
            retired.add(intern(code))
    warn_of_missing_roots(table, roots, table.codes - retired)
    _label_by_structure(table, files, roots, retired)
    _label_by_maps(table, files)
    _label_retired(table, files)
    table.names = distinctive_names(partial(_names, files, retired), table.labels, roots.of_name)
    yield table


def warn_of_missing_roots(table: DerivedTable, roots: Roots, active: Container[str]) -> None:
    """Note the roots that an edition lacks. Raise InvalidInput if it has none."""
    missing = [f"{code} ({title})" for code, title in roots.snomed_titles.items() if code not in active]
    if len(missing) == len(roots.snomed):
        raise InvalidInput(f"{table.source} has none of the roots; add the edition of SNOMED CT that it extends")
    if missing:
        table.warnings.append(f"these roots are missing or retired, so check for successors: {', '.join(missing)}")


def without_tag(name: str) -> str:
    """Remove the "(disorder)" or the like from a fully specified name."""
    return _TAG.sub("", name)


def _label_by_structure(table: DerivedTable, files: Sequence[ReleaseFile], roots: Roots, retired: set[str]) -> None:
    is_a, defined_by, made_of = Graph(), Graph(), Graph()
    graphs = {_IS_A: is_a} | dict.fromkeys(_DEFINED_BY, defined_by) | dict.fromkeys(_MADE_OF, made_of)
    for active, heir, source, kind in _rows(files, "Relationship", "active", "sourceId", "destinationId", "typeId"):
        if kind in graphs and (active == "1" or (kind == _IS_A and heir in retired)):
            graphs[kind].add(source, heir)
    below = {root: reachable([root], is_a) for root in roots.snomed if root in table.codes}
    rooted = of_narrowest_roots(below, roots.snomed)
    for code, label in inherited(rooted, [defined_by]):
        table.label(code, [label])
    for code, label in of_ingredients(_label_by_names(table, files, roots), [is_a, made_of]):
        table.label(code, [label])


def _label_by_names(table: DerivedTable, files: Sequence[ReleaseFile], roots: Roots) -> dict[str, set[Label]]:
    """Label concepts by their English names, and return what the names of medicines say about their ingredients."""
    medicines = {}
    columns = ("active", "conceptId", "languageCode", "typeId", "term")
    for active, code, language, kind, name in _rows(files, "Description", *columns):
        if (active, language, kind) == ("1", "en", _FULL_NAME):
            table.label(code, roots.of_name(without_tag(name)))
            if (tag := _TAG.search(name)) and _MEDICINE.search(tag[1]) and (found := roots.of_medicine(name)):
                medicines[code] = found
    return medicines


def _label_by_maps(table: DerivedTable, files: Sequence[ReleaseFile]) -> None:
    """Label the concepts for which a group of a map has only sensitive targets, whatever the patient's age or sex."""
    labels_of = cache(lambda target: look_up(ICD_10, target, [DEFAULT_CODES]) or ("N",))
    columns = ("active", "refsetId", "referencedComponentId", "mapGroup", "mapRule", "mapTarget")
    for file in named(files, r"x?der2_.*ExtendedMap.*Snapshot.*"):
        groups = defaultdict[tuple[str, str], set[Label]](set)
        for is_second_pass in (False, True):  # Only the groups that have a sensitive target are kept in memory.
            for active, refset, code, group, rule, target in file.rf2(*columns):
                if active == "1" and refset in _ICD_10_MAPS and target and not rule.startswith("IFA"):
                    key, labels = (code, refset + group), labels_of(target)
                    if key in groups if is_second_pass else labels != ("N",):
                        groups[key].update(labels)
        for (code, _), found in groups.items():
            table.label(code, () if "N" in found else found)


def _label_retired(table: DerivedTable, files: Sequence[ReleaseFile]) -> None:
    succeeds = Graph()
    for file in named(files, r"x?der2_cRefset_.*Association.*Snapshot.*"):
        for active, refset, old, new in file.rf2("active", "refsetId", "referencedComponentId", "targetComponentId"):
            if active == "1" and refset in _SUCCESSORS:
                succeeds.add(new, old)
    for code, label in [*inherited(table.labels, [succeeds])]:
        table.label(code, [label])


def _names(files: Sequence[ReleaseFile], retired: set[str]) -> Iterator[tuple[str, str]]:
    """Yield the names in all languages. Many concepts were retired for being ambiguous, so theirs are left out."""
    for active, code, kind, name in _rows(files, "Description", "active", "conceptId", "typeId", "term"):
        if active == "1" and code not in retired:
            yield code, without_tag(name) if kind == _FULL_NAME else name


def _snapshots(files: Sequence[ReleaseFile], kind: str) -> list[ReleaseFile]:
    return named(files, rf"x?sct2_{kind}_[^_]*Snapshot.*")


def _rows(files: Sequence[ReleaseFile], kind: str, *columns: str) -> Iterator[tuple[str, ...]]:
    for file in _snapshots(files, kind):
        yield from file.rf2(*columns)
