"""Derive a table from a release of LOINC, with the names in its linguistic variants.

A term is sensitive by its class, by what it measures, or as a question that mostly sensitive questionnaires ask.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import partial

from p2pledger.custodian.terminology.derived import DerivedTable
from p2pledger.custodian.terminology.names import distinctive_names
from p2pledger.custodian.terminology.release_files import ReleaseFile, named, sources_of
from p2pledger.custodian.terminology.roots import Roots
from p2pledger.health.fhir.code_systems import LOINC
from p2pledger.health.fhir.sensitivity import Label
from p2pledger.primitives.errors import InvalidInput

_TABLE, _PANELS, _VARIANTS = r"Loinc(TableCore)?\.csv", r"PanelsAndForms\.csv", r"\w+LinguisticVariant\.csv"
FILES = f"{_TABLE}|{_PANELS}|{_VARIANTS}"
TOXICOLOGY = "DRUG/TOX"
_SURVEY = "4"
_FULL_NAME_WORDS = 3


def derive(files: Sequence[ReleaseFile], roots: Roots) -> Iterator[DerivedTable]:
    """Yield the table. Raises InvalidInput."""
    # A release has up to three such files, one of them with only the terms of panels.
    main = named(files, _TABLE)
    table, questions = DerivedTable(LOINC, sources_of(files)), set[str]()
    empty, telling = {*roots.loinc_classes}, set[str]()
    columns = ("LOINC_NUM", "CLASS", "CLASSTYPE?", "COMPONENT", "SYSTEM?", "LONG_COMMON_NAME")
    for code, kind, class_type, component, specimen, name in (row for file in main for row in file.csv(*columns)):
        if code not in table.codes:
            table.codes.add(code)
            empty.discard(kind.removeprefix("PANEL."))
            table.label(code, labels_of_term(kind, f"{name} ; {component} ; {specimen}", roots) | roots.of_name(name))
            telling.update([code] if roots.of_name(component) else [])
            questions.update([code] if class_type == _SURVEY else [])
    if not table.codes:
        raise InvalidInput(f"{sources_of(files)} has no Loinc.csv with terms; name the whole release")
    warn_of_empty_classes(table, sorted(empty))
    _label_questions(table, named(files, _PANELS), questions)
    names = partial(_names, [*main, *named(files, _VARIANTS)], table.labels.keys() - telling)
    table.names = distinctive_names(names, table.labels, roots.of_name)
    yield table


def warn_of_empty_classes(table: DerivedTable, classes: Sequence[str]) -> None:
    """Note the listed classes in which no term was found."""
    if classes:
        table.warnings.append(f"no term was found in these classes of LOINC: {', '.join(classes)}")


def labels_of_term(kind: str, name: str, roots: Roots) -> set[Label]:
    """Return the labels of a term with this class and English name."""
    kind = kind.removeprefix("PANEL.")
    labels = roots.of_name(name) | roots.loinc_classes.get(kind, set())
    return labels | roots.of_drug_test(name) if kind == TOXICOLOGY else labels


def _label_questions(table: DerivedTable, files: Sequence[ReleaseFile], questions: set[str]) -> None:
    panels = defaultdict[str, set[str]](set)
    for panel, member in (row for file in files for row in file.csv("ParentLoinc", "Loinc")):
        if member != panel and member in questions:
            panels[member].add(panel)
    count = -1
    while count != len(table.labels):  # Questionnaires have sections, which have further sections.
        count = len(table.labels)
        for member in sorted(panels.keys() - table.labels.keys()):
            found = [table.labels[panel] for panel in panels[member] if panel in table.labels]
            if 2 * len(found) > len(panels[member]):
                table.label(member, set[Label]().union(*found))


def is_full_name(name: str) -> bool:
    """Return whether a name says more than what is measured. "Fentanyl" is a drug test's name, and a prescription's."""
    return len(name.split()) >= _FULL_NAME_WORDS


def _names(files: Sequence[ReleaseFile], with_ordinary_component: set[str]) -> Iterator[tuple[str, str]]:
    """Yield each term's names. Many languages have only its component."""
    columns = ("LOINC_NUM", "COMPONENT?", "LONG_COMMON_NAME?", "SHORTNAME?", "LinguisticVariantDisplayName?")
    for code, component, *names in (row for file in files for row in file.csv(*columns)):
        usable = filter(is_full_name, names) if code in with_ordinary_component else filter(None, (component, *names))
        yield from ((code, name) for name in usable)
