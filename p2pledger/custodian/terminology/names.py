"""Choose the names by which sensitive concepts are recognised in texts and in the displays of local codes.

A release's synonyms include ordinary words. Its own ordinary concepts show which: "depresión" also occurs in "depresión
respiratoria", so it counts only as a whole text, while "esquizofrenia" counts anywhere in a text.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping

from p2pledger.health.fhir.code_tables import Labels
from p2pledger.health.fhir.sensitivity import Label
from p2pledger.health.fhir.terms import index_terms, name_key

_WORDS_MAX, _LETTERS_MIN, _WORD_LETTERS_MIN = 12, 3, 7
_ORDINARY_SHARE_MAX = 0.05
"""The share of a phrase's occurrences that may be in ordinary names, which allows for gaps in the hierarchy."""

Names = Callable[[], Iterable[tuple[str, str]]]
"""Reads each code with each of its names, anew for every call."""


def distinctive_names(
    names: Names, labels: Mapping[str, set[Label]], by_terms: Callable[[str], set[Label]]
) -> dict[str, Labels]:
    """Return the labels of each name, as `TermIndex.names` has them. Names that `by_terms` finds are left out."""
    candidates = _candidates(names, labels, by_terms)
    index = index_terms((), candidates)
    in_all, in_ordinary, ambiguous = Counter[str](), Counter[str](), set[str]()
    for code, name in names():
        key = name_key(name)
        for _, phrase in index.names_in(key.split()):
            in_all[phrase] += 1
            if not labels.get(code):
                in_ordinary[phrase] += 1
                ambiguous.update({phrase} & {key})
    usable = {key: found for key, found in candidates.items() if key not in ambiguous}
    phrases = {key: found for key, found in usable.items() if in_ordinary[key] <= _ORDINARY_SHARE_MAX * in_all[key]}
    return {key if key in phrases else f"^ {key} $": usable[key] for key in _not_covered(usable, phrases)}


def _candidates(
    names: Names, labels: Mapping[str, set[Label]], by_terms: Callable[[str], set[Label]]
) -> dict[str, Labels]:
    found, shared = dict[str, Labels](), dict[Labels, Labels]()
    for code, name in names():
        if own := labels.get(code):
            key = name_key(name)
            if key.count(" ") < _WORDS_MAX and _is_long_enough(name, key) and not by_terms(key):
                both = tuple(sorted(own.union(found.get(key, ()))))
                found[key] = shared.setdefault(both, both)
    return found


def _is_long_enough(name: str, key: str) -> bool:
    """Rule out short words, which mean other things in other languages, as "Labor" does. Acronyms such as VIH count."""
    is_word = " " not in key and key.isascii() and not name.isupper()
    return sum(map(str.isalpha, key)) >= (_WORD_LETTERS_MIN if is_word else _LETTERS_MIN)


def _not_covered(names: Mapping[str, Labels], phrases: Mapping[str, Labels]) -> Iterator[str]:
    """Yield the names that do not get all their labels from shorter phrases anyway."""
    index = index_terms((), phrases)
    for key, labels in names.items():
        inner = {label for _, one in index.names_in(key.split()) if one != key for label in phrases[one]}
        if not inner.issuperset(labels):
            yield key
