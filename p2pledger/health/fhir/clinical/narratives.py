"""Reduce the narrative of a CDA or FHIR section to plain XHTML, in which nothing can run or load."""

import re
from collections.abc import Mapping
from html import escape
from xml.etree.ElementTree import Element, TreeBuilder

from p2pledger.health.fhir.xml_text import SEPARATOR, check_size, parse_xml

_SAME = ("table", "thead", "tbody", "tfoot", "tr", "th", "td", "ul", "ol", "li", "sub", "sup", "b", "i", "div")
_BLOCKS = ("p", "paragraph", "caption", "pre", "blockquote", "dt", "dd", "h1", "h2", "h3", "h4", "h5", "h6")
_TAGS = {one: one for one in _SAME} | dict.fromkeys(_BLOCKS, "div") | {"list": "ul", "item": "li"}
_EMBEDDED = ("renderMultiMedia", "img", "svg", "object", "iframe")
_NOT_VALID = re.compile(r"line-through|display\s*:\s*none|visibility\s*:\s*hidden", re.IGNORECASE)


class _Tree:
    def __init__(self) -> None:
        self.builder, self._depth, self._count = TreeBuilder(), 0, 0

    def start(self, qualified: str, attributes: Mapping[str, str]) -> None:
        self._depth, self._count = self._depth + 1, self._count + 1
        check_size(self._depth, self._count)
        self.builder.start(qualified.rpartition(SEPARATOR)[2], dict(attributes))

    def text(self, data: str) -> None:
        self.builder.data(data)

    def end(self, qualified: str) -> None:
        self._depth -= 1
        self.builder.end(qualified.rpartition(SEPARATOR)[2])


def tree_of(data: bytes) -> Element:
    """Parse XML into elements whose names have no namespace. Raises InvalidInput."""
    tree = _Tree()
    parse_xml([data], tree)
    return tree.builder.close()


def xhtml_of(narrative: Element) -> str:
    """Return a narrative's text, lists and tables, or nothing if it has no text."""
    return f"<div>{_reduced(narrative, is_deleted=False)}</div>" if "".join(narrative.itertext()).strip() else ""


def _reduced(element: Element, *, is_deleted: bool) -> str:
    if element.tag in ("script", "style"):
        return ""
    if element.tag in _EMBEDDED:
        return " [embedded content not shown] "
    is_deleted = is_deleted or _is_deleted(element)

    def words(text: str | None) -> str:
        return escape(f"[DELETED: {text}]" if is_deleted and text and text.strip() else text or "")

    before, parts = list[str](), [words(element.text)]
    for child in element:  # An XHTML list can have only items, so captions go before their element.
        (before if child.tag == "caption" else parts).append(_reduced(child, is_deleted=is_deleted))
        parts.append(words(child.tail))
    return "".join(before) + _enclosed(element, "".join(parts))


def _is_deleted(element: Element) -> bool:
    is_marked = element.get("revised") == "delete" or element.tag in ("s", "del", "strike")
    return is_marked or _NOT_VALID.search(element.get("style", "")) is not None


def _enclosed(element: Element, inner: str) -> str:
    if (tag := _TAGS.get(element.tag)) is None:
        return {"br": f"<br/>{inner}", "footnote": f" ({inner})"}.get(element.tag, inner)
    spans = "".join(f' {one}="{element.get(one)}"' for one in ("colspan", "rowspan") if element.get(one, "").isdigit())
    return f"<{tag}{spans}>{inner}</{tag}>"
