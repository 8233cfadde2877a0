"""Read the source files that the `contract` commands are given."""

from pathlib import Path
from typing import TYPE_CHECKING

from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from p2pledger.contracts.faults import Source


def read_source(file: Path) -> "Source":
    """Read an author's file. Raise InvalidInput."""
    from p2pledger.contracts.faults import Source
    from p2pledger.contracts.parser import SOURCE_LENGTH_MAX
    from p2pledger.primitives.text import text_of

    try:
        with file.open("rb") as source:
            data = source.read(SOURCE_LENGTH_MAX + 1)
    except OSError as error:
        raise InvalidInput(f"cannot read {file}: {error.strerror}") from error
    if len(data) > SOURCE_LENGTH_MAX:
        raise InvalidInput(f"{file} is larger than the limit of {SOURCE_LENGTH_MAX:,} bytes")
    return Source(text_of(data, str(file), SOURCE_LENGTH_MAX), str(file))


def translate_file(file: Path) -> bytes:
    """Return the encoded program in a source file. Raise InvalidInput, with the line, if it must not be deployed."""
    from p2pledger.cli.contracts.words import check_words
    from p2pledger.contracts.parser import translate

    source = read_source(file)
    program = translate(*source)
    check_words(program, *source)
    return program
