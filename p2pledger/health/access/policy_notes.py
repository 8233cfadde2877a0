"""The note in a log line that names the policies that agreed to an access, or the one that refused it and why.

Releases 0.1.0 and 0.2.0 reject a whole log if one line has a further field, but they ignore label handles that they do
not know. The note therefore follows the line's labels, cut into handles that begin with `MARK`. It is hashed, packed
and proven with the rest of the line. `web/src/core/log.ts` reads it too.
"""

from functools import lru_cache
from typing import Annotated

from msgspec import Meta

from p2pledger.health.vocabulary import Handle
from p2pledger.primitives.codec import Record, Shape, decode, encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import U64

MARK = b"p2pn"
_PIECE_BYTES = 12
_END = b"\x80"
"""Separates the note from the zeros that fill its last handle."""
_HANDLES_MAX = 64
"""The most labels that a log line can have."""


class PolicyVerdict(Record, frozen=True):
    """What one policy or template said about an access."""

    name: Annotated[str, Meta(pattern=r"\A[a-z][a-z0-9-]{0,31}\Z")]
    version: U64
    reason: str | None = None
    """Why it refused, in its author's words. None if it agreed."""

    def __str__(self) -> str:
        said = "agreed" if self.reason is None else f"refused: {self.reason}"
        return f"policy {self.name} (version {self.version}) {said}"


_NOTE: Shape[tuple[PolicyVerdict, ...]] = Shape(tuple[PolicyVerdict, ...])


def with_note(labels: tuple[Handle, ...], verdicts: tuple[PolicyVerdict, ...]) -> tuple[Handle, ...]:
    """Append a note to a line's labels. If both do not fit, leave the note out, because the access must be logged."""
    noted = labels + _handles(verdicts)
    return noted if len(noted) <= _HANDLES_MAX else labels


@lru_cache(1_024)
def _handles(verdicts: tuple[PolicyVerdict, ...]) -> tuple[Handle, ...]:
    data = encode(verdicts) + _END
    return tuple(
        MARK + data[at : at + _PIECE_BYTES].ljust(_PIECE_BYTES, b"\0") for at in range(0, len(data), _PIECE_BYTES)
    )


def ends_in_note(labels: tuple[Handle, ...]) -> bool:
    """Return whether the last of these labels has the form of a note."""
    return bool(labels) and labels[-1].startswith(MARK)


def split_note(labels: tuple[Handle, ...]) -> tuple[tuple[Handle, ...], tuple[PolicyVerdict, ...]]:
    """Return the real labels and the note. Handles that form no valid note count as labels."""
    real = labels
    while ends_in_note(real):
        real = real[:-1]
    data = b"".join(handle[len(MARK) :] for handle in labels[len(real) :]).rstrip(b"\0")
    try:
        return (real, decode(_NOTE, data[:-1], len(data))) if data.endswith(_END) else (labels, ())
    except InvalidInput:
        return labels, ()
