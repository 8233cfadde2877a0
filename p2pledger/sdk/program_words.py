"""Refuse a program with a rule that would silently not apply, because of the purposes, roles or kinds that it names.

Nodes do not check this, so programs that are already deployed keep running.
"""

from collections.abc import Callable, Collection, Iterator, Mapping
from difflib import get_close_matches
from typing import get_args

from p2pledger.chain.genesis import OrganisationKind
from p2pledger.contracts.checker import check
from p2pledger.contracts.comparisons import Comparison, Subject, find_comparisons
from p2pledger.contracts.parser import error_at
from p2pledger.contracts.tree import InvalidProgram, decode_tree, encode_tree
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.policies import expansion
from p2pledger.health.policies.named_purposes import as_named
from p2pledger.health.vocabulary import IdentityKind, Role
from p2pledger.primitives.errors import InvalidInput
from p2pledger.records.audit.words import PURPOSES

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


def check_words(data: bytes, source: str, file: str, say: Callable[[str], None]) -> None:
    """Raise InvalidInput with the lines of a program's source that have a wrong word, and say what purposes cover."""
    written = expansion.as_written(decode_tree(data))
    try:
        comparisons = find_comparisons(written, check(data))
    except InvalidProgram as error:
        raise error_at(source, file, error.position, str(error)) from None
    named = {str(node.value) for node in written.walk() if node.kind == "str"}.intersection(WORDS["purpose"])
    mistakes = sorted(found for one in comparisons for found in (*_unknown_words(one), *_missed_purposes(one, named)))
    if mistakes:
        shown = list(dict(mistakes).items())[:_SHOWN_MAX]
        raise InvalidInput("\n".join(str(error_at(source, file, *one)) for one in shown))
    if any(word.text == "BTG" for one in comparisons for word in one.words):
        say("warning: no policy applies to breaking the glass, so this program never sees the purpose BTG")
    for purpose, below in expansion.implied_purposes(written).items():
        say(f"note: as in a consent, {purpose} also covers {', '.join(below)}")


def for_version_three(data: bytes, say: Callable[[str], None]) -> bytes:
    """Return a program whose purposes cover those below them without the chain's help. Raises InvalidInput."""
    changed = encode_tree(expansion.expanded(decode_tree(data)))
    try:
        check(changed)
    except InvalidInput as error:
        raise InvalidInput(
            f"with the statements that cover the purposes below those it names, the program is too large: {error}"
        ) from error
    if changed != data:
        say("note: this chain has protocol version 3, so each hook gets first statements that cover those purposes")
    return changed


def require_fit_for_version_three(data: bytes) -> None:
    """Raise InvalidInput if a program relies on the chain to cover the purposes below those that it names."""
    if implied := expansion.implied_purposes(decode_tree(data)):
        missed = ", ".join(purpose for below in implied.values() for purpose in below)
        raise InvalidInput(
            f"under protocol version 3, this program's rules about {', '.join(implied)} would miss {missed}; "
            "its member should propose it again with this release, which adds them"
        )


def _missed_purposes(comparison: Comparison, named: Collection[str]) -> Iterator[tuple[int, str]]:
    """Yield the tests that a purpose would escape, because the program names it elsewhere and so sees it as itself."""
    tested = {word.text for word in comparison.words}
    for position, text in comparison.words if comparison.subject == "purpose" else ():
        if missed := sorted(one for one in named if one not in tested and as_named(one, tested) == text):
            words = ", ".join(f'"{one}"' for one in (text, *missed))
            reason = f'this test for "{text}" misses {", ".join(missed)}, which the program names elsewhere'
            yield position, f"{reason}; test for all of ({words})"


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
