"""Parse a large XML export as a stream of subtrees, so that only one of them is in memory at a time."""

from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, field
from functools import lru_cache
from typing import NoReturn
from xml.parsers import expat

from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.xml_parser import XmlHandlers, create_parser

DEPTH_MAX = 100
"""ODM nests about ten levels deep. The limit keeps recursive functions within Python's stack."""
_ODM_NAMESPACE = "http://www.cdisc.org/ns/odm/"


@dataclass(slots=True, eq=False)
class XmlElement:
    """An element. Names in ODM's namespace or in none are plain; others are `{namespace}name`, whatever the prefix."""

    name: str
    attributes: dict[str, str]
    line: int
    content: "list[XmlElement | str]" = field(default_factory=list)
    """Child elements and text, in document order."""

    @property
    def children(self) -> "list[XmlElement]":
        return [part for part in self.content if isinstance(part, XmlElement)]

    @property
    def text(self) -> str:
        return "".join(part for part in self.content if isinstance(part, str))


Subtree = tuple[tuple[XmlElement, ...], XmlElement]
"""An element's ancestors, starting with the root, and the element itself."""


def subtrees(pieces: Iterable[str | bytes], source: str, wrappers: Collection[str]) -> Iterator[Subtree]:
    """Yield each child of the root as soon as it is complete, and finally the root.

    Elements named in `wrappers` are treated like the root: their children are yielded first, and then the wrapper
    itself with only its text. Comments and processing instructions are not data, and are skipped. Raises InvalidInput.
    """
    builder = _Builder(source, wrappers)
    try:
        for piece in pieces:
            builder.parser.Parse(piece)
            yield from builder.take()
        builder.parser.Parse("", True)
    except expat.ExpatError as error:
        reason = expat.ErrorString(error.code)
        raise InvalidInput(f"{source}, line {error.lineno}: not valid XML, or incomplete ({reason})") from error
    yield from builder.take()


class _Builder:
    """Builds subtrees from the parser's callbacks."""

    def __init__(self, source: str, wrappers: Collection[str]) -> None:
        self._source, self._wrappers = source, wrappers
        self._open: list[XmlElement] = []
        self._open_wrappers = 0
        self._text: list[str] = []
        self._complete: list[Subtree] = []
        self.parser = create_parser(XmlHandlers(self._start, self._text.append, self._end, self._refuse_doctype), "}")

    def take(self) -> list[Subtree]:
        """Return the subtrees that were completed since the last call."""
        complete, self._complete = self._complete, []
        return complete

    def _start(self, tag: str, attributes: dict[str, str]) -> None:
        self._flush_text()
        depth, line = len(self._open), self.parser.CurrentLineNumber
        if depth == DEPTH_MAX:
            raise InvalidInput(f"{self._source}, line {line}: elements are nested more than {DEPTH_MAX} levels deep")
        named = {"{" + name if "}" in name else name: value for name, value in attributes.items()}
        element = XmlElement(_element_name(tag), named, line)
        if depth > self._open_wrappers:
            self._open[-1].content.append(element)
        elif depth == 0 or element.name in self._wrappers:
            self._open_wrappers += 1
        self._open.append(element)

    def _end(self, _tag: str) -> None:
        self._flush_text()
        element = self._open.pop()
        if len(self._open) <= self._open_wrappers:
            self._open_wrappers = len(self._open)
            self._complete.append((tuple(self._open), element))

    def _flush_text(self) -> None:
        if self._text:
            text = "".join(self._text)
            self._text.clear()
            if len(self._open) > self._open_wrappers or text.strip():  # A wrapper's indentation would only pile up.
                self._open[-1].content.append(text)

    def _refuse_doctype(self, *_: object) -> NoReturn:
        raise InvalidInput(
            f"{self._source}, line {self.parser.CurrentLineNumber}: a DOCTYPE is not allowed, because its entities "
            "could change what the file says; remove it"
        )


@lru_cache(maxsize=1024)
def _element_name(tag: str) -> str:
    namespace, _, name = tag.rpartition("}")
    return name if not namespace or namespace.startswith(_ODM_NAMESPACE) else "{" + tag
