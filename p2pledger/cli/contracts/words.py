"""Refuse a program that tests for a purpose, role or kind that cannot occur, because such a rule would never apply.

Nodes do not check this, so programs that are already deployed keep running.
"""

from collections.abc import Iterator, Mapping
from difflib import get_close_matches
from typing import get_args

from p2pledger.audit.words import PURPOSES
from p2pledger.chain.genesis import OrganisationKind
from p2pledger.cli.common.output import say
from p2pledger.contracts.checker import check
from p2pledger.contracts.comparisons import Comparison, Subject, find_comparisons
from p2pledger.contracts.parser import error_at
from p2pledger.contracts.tree import InvalidProgram, decode_tree
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.vocabulary import IdentityKind, Role
from p2pledger.primitives.errors import InvalidInput

WORDS: Mapping[Subject, tuple[str, ...]] = {
    "purpose": get_args(Purpose),
    "role": get_args(Role),
    "kind": (*get_args(IdentityKind), *get_args(OrganisationKind)),
}
_SYNONYMS: Mapping[Subject, Mapping[str, str]] = {
    "purpose": {words.lower(): code for code, words in PURPOSES.items()},
    "role": {"doctor": "physician"},
    "kind": {},
}
_SHOWN_MAX = 10


def check_words(data: bytes, source: str, file: str) -> None:
    """Raise InvalidInput with the lines of a program's source that have a wrong word."""
    try:
        comparisons = find_comparisons(decode_tree(data), check(data))
    except InvalidProgram as error:
        raise error_at(source, file, error.position, str(error)) from None
    mistakes = dict(sorted(mistake for one in comparisons for mistake in _unknown_words(one)))
    if mistakes:
        raise InvalidInput("\n".join(str(error_at(source, file, *one)) for one in list(mistakes.items())[:_SHOWN_MAX]))
    if any(word.text == "BTG" for one in comparisons for word in one.words):
        say("warning: no policy applies to breaking the glass, so this program never sees the purpose BTG")


def _unknown_words(comparison: Comparison) -> Iterator[tuple[int, str]]:
    subject = comparison.subject
    for position, text in comparison.words:
        if text not in WORDS[subject]:
            yield position, f'"{text}" is not a {subject}, so it never matches; {_advice(subject, text)}'


def _advice(subject: Subject, text: str) -> str:
    spellings = {word.lower(): word for word in WORDS[subject]} | dict(_SYNONYMS[subject])
    closest = get_close_matches(text.strip().lower(), spellings, 1, 0.75)
    if closest:
        return f'did you mean "{spellings[closest[0]]}"?'
    return f"the {subject}s are: {', '.join(WORDS[subject])}"
