"""Derive tables of RxNorm codes and NDCs from RxNorm's full monthly release, or its Current Prescribable Content.

A product has the labels of its ingredients, and a brand has those that all its products share.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

from p2pledger.custodian.terminology.derived import DerivedTable
from p2pledger.custodian.terminology.graph import Graph, of_ingredients
from p2pledger.custodian.terminology.release_files import ReleaseFile, named, sources_of
from p2pledger.custodian.terminology.roots import Roots
from p2pledger.health.fhir.code_systems import ATC, NDC, RXNORM
from p2pledger.health.fhir.default_codes import DEFAULT_CODES
from p2pledger.health.fhir.sensitivity import Label
from p2pledger.health.fhir.terms import name_key
from p2pledger.primitives.errors import InvalidInput

FILES = r"RXN\w+\.RRF"
_SYNONYMS = ("SY", "TMSY", "PSN", "ET")
_DERIVES_FROM = frozenset(
    {"has_ingredient", "has_ingredients", "has_precise_ingredient", "has_part", "form_of", "consists_of", "contains"}
    | {"tradename_of", "quantified_form_of"}
)
"""The relationships that the second concept of a row has to the first, if it takes that one's labels."""
_BRAND = re.compile(r"\[([^][]+)\]$")
_BRAND_LETTERS_MIN = 6
"""Shorter brands, such as Ella and Today, are too often ordinary words."""


def derive(files: Sequence[ReleaseFile], roots: Roots) -> Iterator[DerivedTable]:
    """Yield the table of RxNorm codes, and that of NDCs if the release has any. Raises InvalidInput."""
    names, classes = dict[str, str](), defaultdict[str, set[str]](set)
    for code, source, kind, their_code, name in _rows(files, "RXNCONSO", 18, (0, 11, 12, 13, 14)):
        if source == "RXNORM" and kind not in _SYNONYMS:
            names[code] = name
        elif source == "ATC":
            classes[code].add(their_code)
    if not names:
        raise InvalidInput(f"{sources_of(files)} has no RXNCONSO.RRF with RxNorm's names; name the whole release")
    graph = Graph()
    for first, second, relation, source in _rows(files, "RXNREL", 16, (0, 4, 7, 10)):
        if source == "RXNORM" and relation in _DERIVES_FROM and first and second:
            graph.add(first, second)
    table = DerivedTable(RXNORM, sources_of(files))
    if not graph.heirs:
        table.warnings.append("the release has no RXNREL.RRF, so products are labelled by their names alone")
    for code in classes.keys() & names.keys():
        table.label(code, () if roots.lists(names[code]) else _of_classes(classes[code], roots))
    table.names = {name_key(names[code]): tuple(sorted(labels)) for code, labels in table.labels.items()}
    label_products(table, names, graph, roots)
    for name, code, source, successor in _rows(files, "RXNATOMARCHIVE", 16, (2, 12, 13, 15)):
        if source == "RXNORM" and code not in names:
            table.codes.add(code)
            table.label(code, roots.of_name(name) | table.labels.get(successor, set()))
    yield table
    if (packages := _packages(files, table)).codes:
        yield packages


def label_products(table: DerivedTable, names: Mapping[str, str], graph: Graph, roots: Roots) -> None:
    """Add all concepts to a table that so far has only the ingredients of sensitive classes."""
    table.codes.update(names)
    seeds = {code: found for code, name in names.items() if (found := roots.of_medicine(name))}
    for code, label in [*of_ingredients({**table.labels, **seeds}, [graph])]:
        table.label(code, [label])
    for code, name in names.items():
        table.label(code, roots.of_name(name))
    _label_brands(table, names, roots)


def _label_brands(table: DerivedTable, names: Mapping[str, str], roots: Roots) -> None:
    brands = dict[str, set[Label]]()
    for code, name in names.items():
        if (brand := _BRAND.search(name)) and re.search(r"\d", name):  # Without a strength, it may lack a label.
            labels = table.labels.get(code, set())
            brands[name_key(brand[1])] = brands.get(name_key(brand[1]), labels) & labels
    for code, name in names.items():
        words = name_key(brand[1] if (brand := _BRAND.search(name)) else name).split()
        starts = (" ".join(words[:count]) for count in range(len(words), 0, -1))
        shared = next((brands[one] for one in starts if one in brands), None)
        if shared == set() and not brand and not roots.of_name(name):  # Such as a brand that has only patches.
            table.labels.pop(code, None)
        table.label(code, shared or ())
    for key, labels in brands.items():
        if labels and len(key) >= _BRAND_LETTERS_MIN:
            table.names[f"^ {key} $" if " " in key else f"^ {key}"] = tuple(sorted(labels))


def _of_classes(codes: Iterable[str], roots: Roots) -> set[Label]:
    """Return an ingredient's labels, if all its ATC codes are in listed classes and none is a built-in exception."""
    found = [
        {label for start, labels in roots.atc_classes.items() if code.startswith(start) for label in labels}
        for code in codes
    ]
    is_excepted = any(DEFAULT_CODES.codes[ATC].get(code) == ("N",) for code in codes)
    return set[Label]().union(*found) if all(found) and not is_excepted else set()


def _packages(files: Sequence[ReleaseFile], products: DerivedTable) -> DerivedTable:
    table = DerivedTable(NDC, products.source)
    for code, attribute, source, ndc in _rows(files, "RXNSAT", 13, (0, 8, 9, 10)):
        if (attribute, source) == ("NDC", "RXNORM") and code in products.codes:
            table.codes.add(package := f"{ndc[:5]}-{ndc[5:9]}-{ndc[9:]}")
            table.label(package, products.labels.get(code, ()))
    return table


def _rows(files: Sequence[ReleaseFile], name: str, width: int, places: Sequence[int]) -> Iterator[tuple[str, ...]]:
    for file in named(files, rf"{name}\.RRF"):
        yield from file.rrf(width, *places)
