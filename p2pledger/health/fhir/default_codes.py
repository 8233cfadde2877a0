"""Put the data files in `tables/` together into the built-in table, which a custodian's own tables can override.

All of its labels are model-labelled, or derived from labels that are. docs/labels.md says what it covers.
"""

from collections.abc import Iterator
from dataclasses import replace
from functools import cache, partial

import msgspec

from p2pledger.health.fhir.code_systems import ICD_9_DIAGNOSES, ICD_10, LOINC, NDC, RXNORM, SNOMED, TEXT
from p2pledger.health.fhir.code_tables import CodeTable, Labels
from p2pledger.health.fhir.sensitivity import LABELS
from p2pledger.health.fhir.table_files import TableFile, terms_in
from p2pledger.health.fhir.tables import shipped_text
from p2pledger.health.fhir.terms import Term, index_terms

_NAME = "p2pledger-4"
"""Increase the number in each release in which a code, term or label changes."""
_DERIVED = {ICD_10: "icd-10", ICD_9_DIAGNOSES: "icd-9-cm", NDC: "ndc"} | dict.fromkeys(
    (LOINC, RXNORM, SNOMED), "common-codes"
)
_INTENTS = (("2", "PSY"), ("3", "VIO"))


def _file(name: str) -> TableFile:
    return TableFile.parse(shipped_text(f"{name}.toml"), name)


@cache
def _table(name: str) -> CodeTable:
    return _file(name).table(_NAME)


def _further_reasons(table: CodeTable) -> Iterator[tuple[str, Labels]]:
    """Yield the prefixes of ICD-10 codes whose later characters add a label to those of their category.

    These characters say whether a poisoning was self-harm (2) or an assault (3), which ICD-10-CM puts before the
    encounter type, and whether a substance caused a mood disorder (4) or a psychosis (5).
    """
    causes = [f"T{number}{digit}" for number in (*range(36, 66), 71) for digit in "0123456789ABZ"]
    found = [
        (f"{cause}{one}{intent}", label) for cause in causes for one in "X0123456789" for intent, label in _INTENTS
    ]
    found += [(f"{cause}{intent}X", label) for cause in causes for intent, label in _INTENTS]
    substances = [f"F1{digit}" for digit in range(10) if digit != 7]
    found += [(f"{one}{use}", "PSY") for one in substances for use in ("5", "14", "15", "24", "25", "94", "95")]
    for beginning, label in found:
        _, known = table.find(ICD_10, beginning) or (0, ())
        yield beginning, tuple(sorted({LABELS[label], *known}))


def written_codes() -> CodeTable:
    """Return the chapters, classes and codes from which the other tables are derived."""
    table = _table("codes")
    icd_10 = {**table.beginnings[ICD_10], **dict(_further_reasons(table))}
    return replace(table, beginnings={**table.beginnings, ICD_10: icd_10})


def written_terms() -> Iterator[Term]:
    """Yield the built-in terms and ingredients, without the brands that are derived."""
    yield from terms_in(_file("terms").terms, "terms.toml")
    yield from _ingredients()


def _ingredients() -> Iterator[Term]:
    return terms_in(msgspec.toml.decode(shipped_text("roots.toml"))["ingredients"], "roots.toml")


@cache
def _terms() -> CodeTable:
    # An ingredient that is ordinary in every product is an exception only to its ATC class. As a term, it would
    # override a hospital's shorter one, such as `diazep*`.
    ordinary = {one for one in _ingredients() if one.labels == ("N",) and len(one.phrase) == 1 and not one.context}
    terms = (one for one in written_terms() if one not in ordinary)
    return CodeTable(_NAME, {}, {}, index_terms(terms, _table("medicine-names").terms.names))


@cache
def ordinary_medicines() -> frozenset[str]:
    """Return the words by which a text names an ordinary medicine: ingredients and brands, in lower case."""
    return frozenset(word for name in ("medicine-names", "terms") for word in _file(name).ordinary_medicines.split())


def sensitive_loinc_codes() -> list[str]:
    """Return the LOINC codes that the built-in table labels as sensitive, sorted."""
    return sorted({*_table(_DERIVED[LOINC]).codes[LOINC], *DEFAULT_CODES.codes[LOINC]})


DEFAULT_CODES = replace(
    written_codes(), more={TEXT: _terms, **{system: partial(_table, name) for system, name in _DERIVED.items()}}
)
