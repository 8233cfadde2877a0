"""Read the beginning of a large range of keys cheaply."""

from collections.abc import Iterator, Sequence

from p2pledger.state.view import StateView


def scan_lazily(state: StateView, prefixes: Sequence[bytes], start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
    """Yield the rows under these ascending one-byte prefixes from the key `start` on. Keys have at least two bytes.

    A plain scan first copies every row of its range that is still buffered in memory. This one reads the range in 256
    slices, which is much cheaper for a caller that takes a few rows and continues later.
    """
    for prefix in prefixes:
        for byte in range(256):
            part = prefix + bytes([byte])
            if part >= start[:2]:
                yield from state.scan(part, start[2:] if part == start[:2] else b"")
