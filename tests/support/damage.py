"""Damage data for a test."""


def with_last_byte_changed(data: bytes) -> bytes:
    """Flip a bit. Writing a fixed byte would leave one ciphertext in 256 as it was."""
    return data[:-1] + bytes([data[-1] ^ 1])
