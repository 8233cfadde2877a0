"""Set up expat for XML from outside. A document type declaration is always refused, and with it every entity."""

from collections.abc import Callable
from typing import NamedTuple, NoReturn
from xml.parsers import expat


class XmlHandlers(NamedTuple):
    """The functions that a parser calls."""

    start: Callable[[str, dict[str, str]], None]
    text: Callable[[str], None]
    end: Callable[[str], None]
    refuse_doctype: Callable[..., NoReturn]


def create_parser(handlers: XmlHandlers, separator: str, encoding: str | None = None) -> expat.XMLParserType:
    """Create a parser that joins namespaces and names with `separator`. An `encoding` overrides the declared one."""
    parser = expat.ParserCreate(encoding, separator)
    parser.buffer_text = True
    parser.StartElementHandler, parser.EndElementHandler = handlers.start, handlers.end
    parser.CharacterDataHandler, parser.StartDoctypeDeclHandler = handlers.text, handlers.refuse_doctype
    return parser
