"""Parse settings that are given as KEY=VALUE."""

from p2pledger.primitives.errors import InvalidInput


def parse_pairs(given: tuple[str, ...]) -> dict[str, str]:
    """Parse KEY=VALUE arguments. Raise InvalidInput for a malformed or repeated one."""
    pairs: dict[str, str] = {}
    for text in given:
        key, separator, value = text.partition("=")
        if not separator or key in pairs:
            raise InvalidInput(f"{text!r} is not KEY=VALUE, or its key is given more than once")
        pairs[key] = value
    return pairs
