"""Replay protection: sliding windows of numbers that can each be used once, for nonces and batch sequence numbers.

A window stores the highest number used, and which of the WINDOW numbers up to it are still unused. Numbers start at 1,
so an empty window (highest 0) accepts 1 to WINDOW. A number is refused if it was used, if it is below highest − (WINDOW
− 1) whether or not it was used, or if it is above highest + WINDOW. Each number is therefore used at most once, and
memory is bounded.
"""

from typing import Annotated

from msgspec import Meta

from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, Value, decode, encode, state_decoder
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import U64

assert limits.NONCE_WINDOW == limits.ORIGIN_WINDOW, "one kind of window serves both"
WINDOW = limits.NONCE_WINDOW
_MASK = (1 << WINDOW) - 1
_UNUSED_BYTES_MAX = WINDOW // 8
_ENCODED_BYTES_MAX = _UNUSED_BYTES_MAX + 16


class _Stored(Record, frozen=True):
    highest: U64
    unused: Annotated[bytes, Meta(max_length=_UNUSED_BYTES_MAX)]


class UsedNumbers(Value, frozen=True):
    """A sliding window that records which nonces or batch sequence numbers have been used."""

    highest: int = 0
    unused: int = 0
    """A bit mask in which bit i means that highest − i is unused. It is 0 for a sender that leaves no gaps."""

    def is_used(self, number: int) -> bool:
        """Tell whether `number` is in the window and was used. Numbers that have left the window give False."""
        behind = self.highest - number
        return number >= 1 and 0 <= behind < WINDOW and not self.unused >> behind & 1

    def use(self, number: int) -> "UsedNumbers | None":
        """Return the window with `number` marked as used, or None if it is used already, too old or too far ahead."""
        ahead = number - self.highest
        if ahead == 1 and not self.unused:  # the common case
            return UsedNumbers(number, 0)
        if number < 1 or ahead > WINDOW:
            return None
        if ahead > 0:
            between = (1 << ahead) - 2  # the numbers jumped over; bit 0 is `number` itself
            return UsedNumbers(number, (self.unused << ahead | between) & _MASK)
        behind = -ahead
        if behind >= WINDOW or not self.unused >> behind & 1:
            return None
        return UsedNumbers(self.highest, self.unused & ~(1 << behind))

    def encode(self) -> bytes:
        """Return the window's canonical encoding, which is only a few bytes if no number was skipped."""
        length = (self.unused.bit_length() + 7) // 8
        return encode(_Stored(self.highest, self.unused.to_bytes(length, "big")))

    @staticmethod
    def decode(data: bytes) -> "UsedNumbers":
        """Decode a window from its canonical bytes. Raise InvalidInput if they are malformed."""
        stored = decode(_Stored, data, _ENCODED_BYTES_MAX)
        unused = int.from_bytes(stored.unused, "big")
        if stored.unused[:1] == b"\0":
            raise InvalidInput("invalid replay window: its bit mask of unused numbers has leading zero bytes")
        if unused & 1:
            raise InvalidInput(f"invalid replay window: its highest number {stored.highest} is not used")
        if unused.bit_length() > stored.highest:
            raise InvalidInput(
                f"invalid replay window with highest number {stored.highest}: it marks numbers below 1 as unused"
            )
        return UsedNumbers(stored.highest, unused)


EMPTY = UsedNumbers()
_decode_stored = state_decoder(_Stored)


def stored_window(data: bytes) -> UsedNumbers:
    """Decode a window that execution has written to the state."""
    stored = _decode_stored(data)
    return UsedNumbers(stored.highest, int.from_bytes(stored.unused, "big"))
