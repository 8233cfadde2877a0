"""The contract language's hash function. The interpreter and ordinary Python both use this definition."""

import hashlib


def sha256(*values: bool | int | str | bytes) -> bytes:
    """Return the SHA-256 hash of these values, joined in an encoding that any language can reproduce.

    An `Id` or `Hash` gives its bytes, an `int` 8 big-endian bytes in two's complement, a `bool` one byte, and a `str`
    or `Code` one byte for its length and then its characters.
    """
    return hashlib.sha256(b"".join([_encoded(value) for value in values])).digest()


def _encoded(value: bool | int | str | bytes) -> bytes:
    if isinstance(value, bytes):
        return value
    if isinstance(value, str):
        return bytes((len(value),)) + value.encode("ascii")
    return bytes((value,)) if isinstance(value, bool) else value.to_bytes(8, "big", signed=True)
