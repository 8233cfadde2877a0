"""Find terms in the name of a test, medicine, diagnosis or service. The tables that list terms are in `code_tables`.

A term matches whole words, so `HIV` is not in "hives". Case, accents and punctuation are ignored, and digits are words
of their own, so `CD4` matches "CD-4". In a term, `psychiatr*` is any word that begins so, `^` and `$` are the start and
the end of the text, and `lithium & heparin` is "lithium" in a text that also has "heparin".

Where several terms match a word, the longest decides. That is how `ST depression` makes an exception to `depression`.
"""

import re
import unicodedata
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TypeAlias

from p2pledger.health.fhir.sensitivity import Label
from p2pledger.primitives.errors import InvalidInput

_WORD = re.compile(r"[^\W\d_]+|\d+")
_WORD_OF_A_TERM = re.compile(r"(?:[^\W\d_]+|\d+)\*?|[$^]")
_ACCENT = re.compile("[\u0300-\u036f]")
_STEM_MIN = 3
"""The fewest letters before a `*`. Terms are indexed by this many letters."""

_Phrase: TypeAlias = tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Term:
    """A phrase with its labels, and other phrases that must occur in the same text."""

    phrase: _Phrase
    context: tuple[_Phrase, ...]
    labels: tuple[Label, ...]

    @staticmethod
    def of(text: str, labels: tuple[Label, ...]) -> "Term":
        """Parse a term. Raises InvalidInput."""
        phrases = [tuple(_WORD_OF_A_TERM.findall(_folded(part))) for part in text.split("&")]
        stems = [word for phrase in phrases for word in phrase if word.endswith("*")]
        if not all(phrases) or len(stems) != text.count("*") or any(len(stem) <= _STEM_MIN for stem in stems):
            raise InvalidInput(f"{text!r} is not a term: it needs words, and at least {_STEM_MIN} letters before a *")
        return Term(phrases[0], tuple(phrases[1:]), labels)

    @property
    def length(self) -> int:
        return sum(len(word.rstrip("*")) for phrase in (self.phrase, *self.context) for word in phrase)


@dataclass(frozen=True, slots=True)
class TermIndex:
    """Terms, and the names of a classification's concepts. A name is a plain phrase, of which there may be 100,000s."""

    by_stem: Mapping[str, Sequence[Term]] = field(default_factory=dict)
    names: Mapping[str, tuple[Label, ...]] = field(default_factory=dict)
    """Labels by `name_key`, to which `^` and `$` may be added."""
    name_lengths: Mapping[str, Sequence[int]] = field(default_factory=dict)
    """The numbers of words in the names that begin with each word."""

    def names_in(self, words: Sequence[str]) -> Iterator[tuple[int, str]]:
        """Yield the position and the key of each name among these words."""
        for start, word in enumerate(words):
            for length in self.name_lengths.get(word, ()):
                if start + length > len(words):
                    break
                if (key := " ".join(words[start : start + length])) in self.names:
                    yield start, key


def index_terms(terms: Iterable[Term], names: Mapping[str, tuple[Label, ...]] | None = None) -> TermIndex:
    """Index terms by their first letters. Of two terms that are equally long, the later one wins."""
    by_stem, lengths = dict[str, list[Term]](), dict[str, set[int]]()
    for term in terms:
        by_stem.setdefault(term.phrase[0][:_STEM_MIN], []).insert(0, term)
    for name in names or ():
        lengths.setdefault(name.partition(" ")[0], set()).add(name.count(" ") + 1)
    return TermIndex(by_stem, names or {}, {word: tuple(sorted(found)) for word, found in lengths.items()})


def name_key(text: str) -> str:
    """Return the words of a name, without case, accents and punctuation."""
    return " ".join(_words(text))


def labels_of_text(text: str, indexes: Sequence[TermIndex]) -> set[Label]:
    """Return the sensitive labels of the terms in a text. In a tie, the earlier index wins."""
    return verdicts_on(text, indexes) - {"N"}


def verdicts_on(text: str, indexes: Sequence[TermIndex]) -> set[Label]:
    """Like `labels_of_text`, but include `N` if an exception applies to any word."""
    words = ["^", *_words(text), "$"]
    best: dict[int, Term] = {}
    for index in indexes:
        for start, term in _matches(words, index):
            for place in range(start, start + len(term.phrase)):
                if place not in best or term.length > best[place].length:
                    best[place] = term
    return {label for term in best.values() for label in term.labels}


def _words(text: str) -> list[str]:
    return _WORD.findall(_folded(text).replace("&", " and "))


def _matches(words: Sequence[str], index: TermIndex) -> Iterator[tuple[int, Term]]:
    occurs: dict[_Phrase, bool] = {}  # Without this, a long text that repeats a term would take quadratic time.
    for start, word in enumerate(words):
        for term in index.by_stem.get(word[:_STEM_MIN], ()):
            if (term.phrase[0] == word or term.phrase[0][-1] == "*") and _is_at(words, start, term.phrase):
                for phrase in (one for one in term.context if one not in occurs):
                    occurs[phrase] = any(_is_at(words, place, phrase) for place in range(len(words)))
                if all(occurs[phrase] for phrase in term.context):
                    yield start, term
    for start, key in index.names_in(words):
        # Without its anchors, the name is as long as a hospital's exception for it, which therefore wins.
        yield start + key.startswith("^"), Term(tuple(key.strip("^$").split()), (), index.names[key])


def _is_at(words: Sequence[str], start: int, phrase: _Phrase) -> bool:
    if start + len(phrase) > len(words):
        return False
    for place, wanted in enumerate(phrase, start):
        if words[place] != wanted and not (wanted[-1] == "*" and words[place].startswith(wanted[:-1])):
            return False
    return True


def _folded(text: str) -> str:
    return text.lower() if text.isascii() else _ACCENT.sub("", unicodedata.normalize("NFKD", text)).casefold()
