"""Programs that import the label tables of release 0.4.0 get them in the same form."""

from importlib import import_module

import pytest


def released(module, name):
    with pytest.deprecated_call():
        return getattr(import_module(f"p2pledger.fhir.{module}"), name)


@pytest.mark.parametrize(
    ("module", "name", "label", "entry"),
    [
        ("brands", "BRANDS", "COGN", "aricept"),
        ("medicines", "MEDICINES", "N", "abatacept"),
        ("common_codes", "LOINC", "COGN", "72106-8"),
        ("common_codes", "RXNORM", "COGN", "310436"),
        ("common_codes", "SNOMED", "N", "195967001"),
        ("ndc", "NDC", "COGN", "00054-0090"),
    ],
)
def test_a_derived_table_lists_its_entries_by_label(module, name, label, entry):
    assert entry in released(f"built_tables.{module}", name)[label].split()


def test_the_terms_include_the_ingredients():
    terms = {term.strip() for term in released("default_terms", "TERMS")["PSY"].split(",")}
    assert {"psychiatr*", "clozapine"} <= terms
    assert "aciclovir" in released("default_terms", "OTHER_NAMES").split()
