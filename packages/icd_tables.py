"""Derive tables from the chapters of ICD-10: its ordinary codes, and ICD-9-CM. `code_tables` writes them."""

import csv
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from zipfile import ZipFile

from lxml import etree

from p2pledger.custodian.terminology.roots import Roots
from p2pledger.health.fhir.code_systems import ICD_10
from p2pledger.health.fhir.default_codes import written_codes
from p2pledger.health.fhir.sensitivity import Label

_CHAPTERS = written_codes()
_OPEN_CHAPTERS = ("U", "Z")
"""Here a country may add anything: in Germany, Z51.83 under "other medical care" is opioid substitution."""
_BY_TITLE: set[Label] = {"PSY", "STD", "HIV", "SDV", "VIO", "ETH", "ETHUD", "OPIOIDUD"}
"""The topics that the title of an ICD-9-CM code can add. Terms about pregnancy would also match newborn care."""


def _text(archive: ZipFile, part: str) -> bytes:
    return archive.read(next(name for name in archive.namelist() if part in name))


def _labels(code: str) -> set[Label]:
    _, labels = _CHAPTERS.find(ICD_10, code.replace(".", "")) or (0, ())
    return {*labels} - {"N"}


def icd_10_codes(who: ZipFile, cm: ZipFile) -> dict[str, set[Label]]:
    """Return the codes that no sensitive chapter has. A country's subdivisions of a disease are ordinary with it."""
    items = etree.fromstring(_text(who, ".xml")).iter("item")
    own = {str(one.findtext("name")).replace(".", "") for one in items if str(one.get("type")).endswith("category")}
    listed = _text(cm, "code-list").decode().replace(".", "").split()
    codes = own | {code for code in listed if code[0].isalpha() and "-" not in code}
    leaves = own - {code[:-1] for code in own}
    codes |= {f"{code}*" for code in leaves if not code.startswith(_OPEN_CHAPTERS)}
    # T36.92 is self-harm, like T36.92XA, which the chapters have.
    return {code: _labels(f"{code}X") if f"{code}XA" in codes else set() for code in codes if not _labels(code)}


def _of_most(choices: Sequence[set[Label]]) -> set[Label]:
    """Return the prevailing labels if most choices are sensitive. A poisoning could be self-harm, but need not be."""
    if 2 * sum(map(bool, choices)) <= len(choices):
        return set()
    counts = Counter(label for labels in choices for label in labels)
    return {label for label, count in counts.items() if 2 * count > max(counts.values())}


def _mapped(archive: ZipFile, name: str) -> dict[str, set[Label]]:
    """Return the labels that one of CMS's maps gives to ICD-9-CM codes. A code may need several ICD-10-CM codes."""
    choices = defaultdict[tuple[str, str], list[set[Label]]](list)
    for row in csv.DictReader(_text(archive, name).decode().splitlines()):
        if row["no_map"] == "0":
            choices[row["icd9cm"], row["choice_list"]].append(_labels(row["icd10cm"]))
    found = defaultdict[str, set[Label]](set)
    for (code, _), labels in choices.items():
        found[code] |= _of_most(labels)
    return found


def _icd_9_titles(archive: ZipFile) -> Iterator[tuple[str, str]]:
    for line in _text(archive, "CMS32_DESC_LONG_DX").decode("latin-1").splitlines():
        code, _, title = line.partition(" ")
        yield code, title.strip()


def icd_9_codes(archive: ZipFile) -> dict[str, set[Label]]:
    """Return the labels of ICD-9-CM's diagnoses, and of its categories, many of which were codes in earlier years."""
    labels, roots = {**_mapped(archive, "icd10cmtoicd9gem"), **_mapped(archive, "icd9toicd10cmgem")}, Roots.shipped()
    for code, title in _icd_9_titles(archive):
        labels[code] = labels.get(code) or roots.of_name(title) & _BY_TITLE
    children = defaultdict[str, list[set[Label]]](list)
    for code, found in labels.items():
        for length in range(4 if code[0] == "E" else 3, len(code)):
            children[code[:length]].append(found)
    categories = {code + "*" * all(found): _of_most(found) for code, found in children.items()}
    return categories | {code + "*" * bool(found): found for code, found in labels.items()}
