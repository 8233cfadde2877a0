"""Read the list of roots, classes and ingredients from which tables are derived (`fhir/tables/roots.toml`)."""

from collections.abc import Iterator, Mapping
from typing import Literal

import msgspec

from p2pledger.health.fhir.check_digits import is_snomed_id
from p2pledger.health.fhir.code_tables import labels_in
from p2pledger.health.fhir.default_codes import written_terms
from p2pledger.health.fhir.sensitivity import Label
from p2pledger.health.fhir.table_files import terms_in
from p2pledger.health.fhir.tables import shipped_text
from p2pledger.health.fhir.terms import index_terms, labels_of_text, verdicts_on
from p2pledger.primitives.errors import InvalidInput

ROOTS = "roots.toml"


class _File(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    format: Literal[1]
    source: str = ""
    date: str = ""
    licence: str = ""
    ingredients: dict[str, str] = {}
    atc_classes: dict[str, str] = {}
    loinc_classes: dict[str, str] = {}
    loinc_toxicology: dict[str, str] = {}
    snomed_roots: dict[str, dict[str, str]] = {}


class Roots:
    """The list, ready for use."""

    def __init__(self, text: str, name: str) -> None:
        """Raise InvalidInput if the list is malformed."""
        try:
            file = msgspec.toml.decode(text, type=_File)
        except msgspec.DecodeError as error:
            raise InvalidInput(f"{name}: {error}") from error
        self.atc_classes = dict(_by_word(file.atc_classes, name))
        self.loinc_classes = dict(_by_word(file.loinc_classes, name))
        self.snomed = dict(_by_word({label: " ".join(roots) for label, roots in file.snomed_roots.items()}, name))
        self.snomed_titles = {code: title for roots in file.snomed_roots.values() for code, title in roots.items()}
        for code in (one for one in self.snomed if not is_snomed_id(one)):
            raise InvalidInput(f"{name}: {code} is not a SNOMED CT code: its form or check digit is wrong")
        self._ingredients = index_terms(terms_in(file.ingredients, name))
        self._sensitive = index_terms(one for one in terms_in(file.ingredients, name) if one.labels != ("N",))
        self._toxicology = index_terms(terms_in(file.loinc_toxicology, name))
        self._terms = index_terms([*written_terms(), *terms_in(file.ingredients, name)])
        self.own_ingredients = dict(_not_built_in(file.ingredients))
        """The ingredients that the hospital has added or moved to another label, by label."""

    @staticmethod
    def shipped() -> "Roots":
        """Return the built-in list."""
        return Roots(shipped_text(ROOTS), ROOTS)

    def of_name(self, name: str) -> set[Label]:
        """Return the labels of the ingredients and built-in terms in a concept's English name."""
        return labels_of_text(name, [self._terms])

    def of_medicine(self, name: str) -> set[Label]:
        """Return the labels of the sensitive ingredients in a name, including `N` if an exception applies to one."""
        return verdicts_on(name, [self._ingredients]) if labels_of_text(name, [self._sensitive]) else set()

    def lists(self, ingredient: str) -> bool:
        """Return whether an ingredient is listed by name, so that its class does not decide."""
        return bool(verdicts_on(ingredient, [self._ingredients]))

    def of_drug_test(self, name: str) -> set[Label]:
        """Return the labels of a toxicology test for this substance."""
        return labels_of_text(name, [self._toxicology])


def _by_word(by_label: Mapping[str, str], name: str) -> Iterator[tuple[str, set[Label]]]:
    for label, words in by_label.items():
        yield from ((word, {*labels_in(label, name)} - {"N"}) for word in words.replace(",", " ").split())


def _not_built_in(ingredients: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    built_in = {*written_terms()}
    for label, listed in ingredients.items():
        own = [term.strip() for term in listed.split(",") if not built_in.issuperset(terms_in({label: term}, ROOTS))]
        if own:
            yield label, ", ".join(own).replace("'", " ")
