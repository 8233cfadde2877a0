"""Look up members by the names that people type, and detect names that look alike.

Lookups ignore case, repeated spaces, and differences in Unicode form such as combining accents and full-width letters.
A new consortium cannot have two names that look alike. On an existing chain that has such names, each exact name still
finds its member, and an ambiguous spelling is rejected.
"""

import unicodedata
from collections.abc import Mapping, Sequence
from typing import Protocol, TypeVar

from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Bytes16

_TWINS = str.maketrans(
    "\u0410\u0412\u0415\u041a\u041c\u041d\u041e\u0420\u0421\u0422\u0423\u0425\u0405\u0406\u0408"  # Cyrillic capitals
    "\u0430\u0435\u043e\u0440\u0441\u0443\u0445\u0455\u0456\u0458\u04bb\u0501"  # small ones
    "\u0391\u0392\u0395\u0396\u0397\u0399\u039a\u039c\u039d\u039f\u03a1\u03a4\u03a5\u03a7\u03b1\u03bd\u03bf"  # Greek
    "01",
    "ABEKMHOPCTYXSIJ" "aeopcyxsijhd" "ABEZHIKMNOPTYXavo" "ol",
)  # fmt: skip
"""Maps letters and digits to the Latin letters that they resemble."""


class NamedMember(Protocol):
    """An organisation with a public name: a member card, or a member of the chain that this one continues."""

    @property
    def organisation(self) -> Bytes16: ...

    @property
    def name(self) -> str: ...


M = TypeVar("M", bound=NamedMember)


def member_named(cards: Sequence[M], text: str) -> M:
    """Find a member by name or hexadecimal id. Raise InvalidInput, listing the members, if there is no such member."""
    by_id = {card.organisation: card for card in cards}
    return by_id[organisation_named({card.organisation: card.name for card in cards}, text)]


def organisation_named(names: Mapping[Bytes16, str], text: str) -> Bytes16:
    """Find an organisation's id like `member_named`, in a mapping that may include members admitted later."""
    for identifier, name in names.items():
        if text == name or text.lower() == identifier.hex():
            return identifier
    found = [identifier for identifier, name in names.items() if _spelled(name) == _spelled(text)]
    if len(found) == 1:
        return found[0]
    if found:
        meant = " or ".join(f"{names[identifier]!r} ({identifier.hex()})" for identifier in found)
        raise InvalidInput(f"{text!r} can mean {meant}: use the id")
    raise InvalidInput(f"no organisation is called {text!r}; members are {', '.join(names.values())}")


def check_names_differ(names: Sequence[str]) -> None:
    """Raise InvalidInput if one founding member's name could be mistaken for another's."""
    seen: dict[str, str] = {}
    for name in names:
        other = seen.setdefault(_look(name), name)
        if other != name:
            raise InvalidInput(
                f"members {other!r} and {name!r} have names that look alike: one of them must choose a different name"
            )


def _spelled(name: str) -> str:
    return " ".join(unicodedata.normalize("NFKC", unicodedata.normalize("NFKC", name).casefold()).split())


def _look(name: str) -> str:
    """Reduce a name to its appearance. Accents are visible; direction marks and joiners are not."""
    visible = "".join(letter for letter in unicodedata.normalize("NFKC", name) if unicodedata.category(letter) != "Cf")
    return _spelled(visible.translate(_TWINS))
