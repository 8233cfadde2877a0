"""Print what `sdk/program_words.py` finds about the purposes, roles and kinds that a program names."""

from p2pledger.cli.common.output import say
from p2pledger.moved import names_of
from p2pledger.sdk import program_words


def check_words(data: bytes, source: str, file: str) -> None:
    """Raise InvalidInput if a program has a wrong word, and print what its purposes cover."""
    program_words.check_words(data, source, file, say)


def for_version_three(data: bytes) -> bytes:
    """Return a program in its form for protocol version 3, and print a note if that differs."""
    return program_words.for_version_three(data, say)


__getattr__ = names_of(__name__)
