"""Extract the exact bytes of each resource from FHIR JSON files of any size.

Commitments are made over the bytes as received. Parsing and re-serialising would turn 1.50 into 1.5, and the precision
of a measurement is part of the record. So a small scanner finds where each resource starts and ends, and the standard
JSON parser validates the text in between.

The format is detected from the content, not the file name: a resource, a Bundle, or a sequence of them as in bulk
exports. Only the current resource is held in memory. One invalid entry refuses the whole file, so that nothing of it is
stored. Entries that contain no record are reported.
"""

import json
import re
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, NoReturn, TypeAlias, TypeVar

import msgspec

from p2pledger.moved import names_of
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.json_text import SURROGATE_ESCAPE, is_unicode, no_constant, unique_members
from p2pledger.primitives.text import text_of

T = TypeVar("T")
Resource: TypeAlias = Mapping[str, Any]
"""A parsed resource, for reading only. Decimal numbers are kept as their text."""

REMARK = "OperationOutcome, a remark of the server"
SHOWN_LENGTH_MAX = 6
"""The longest input string that an error message may quote. A longer one could be personal data."""
_WORDS = frozenset({"Bundle", "Patient", "resource", "resourceType", "fullUrl", "request"})
_WHITESPACE = re.compile(r"[ \t\n\r]*")
_NESTING = re.compile(r'"(?:[^"\\]++|\\.)*+["\\]?|[\[\]{}]', re.DOTALL)
"""A whole string or one bracket. An unterminated string matches to the end, so that the pass stays linear."""
_TYPE_FIRST = re.compile(r'\{[ \t\n\r]*"resourceType"[ \t\n\r]*:[ \t\n\r]*"([^"\\]*)"')
_AHEAD = 256
"""How many characters to look ahead for a `resourceType` that is the first member."""
_RESPONSE_BUNDLES = frozenset({"searchset", "history", "batch-response", "transaction-response"})
"""Bundle types that merely carry resources. Any other nested Bundle, such as a document, is itself one record."""
_STORING_METHODS = frozenset({"POST", "PUT", None})
_DECODER = json.JSONDecoder(object_pairs_hook=unique_members, parse_float=str, parse_constant=no_constant)
_MEMBERS, _ITEMS = msgspec.json.Decoder(dict[str, msgspec.Raw]), msgspec.json.Decoder(list[msgspec.Raw])
_MALFORMED = (ValueError, RecursionError, msgspec.MsgspecError, Rejected)


@dataclass(frozen=True, slots=True)
class ExtractedResource:
    """One resource: its position in the file, its exact bytes, and its parsed content."""

    index: int
    """The number of resources before it in its file or chart."""
    data: bytes
    resource: Resource = field(repr=False)
    full_url: str | None = None
    around: Resource = field(default_factory=dict, repr=False)
    """The enclosing Bundle, without its entries."""
    place: str = ""
    """The resource's position for error messages, such as "line 7" or "line 7, entry 2". Entries count from 0."""
    media_type: str = "application/fhir+json"
    """The media type of `data`. If that is not a FHIR resource, `resource` describes it."""
    source: str = ""
    """The server that it came from, if that is known from outside its file (`identity.source_of`)."""
    _derived: dict[Hashable, Any] = field(default_factory=dict, init=False, repr=False, compare=False)
    """Not an argument, so that a copy made by `replace`, whose content may differ, starts without these values."""

    def derived(self, compute: Callable[..., T], *arguments: Hashable) -> T:
        """Return `compute(self, *arguments)`, computing it only once. Callers must not change the result.

        It may depend on the resource and its `full_url`, but not on `around`, `index` or the time.
        """
        key = (compute, *arguments) if arguments else compute
        if key not in self._derived:
            self._derived[key] = compute(self, *arguments)
        found: T = self._derived[key]
        return found

    def has_derived(self, compute: Callable[..., object]) -> bool:
        """Return whether `derived(compute)` would cost nothing."""
        return compute in self._derived

    def within(self, around: Resource, index: int) -> "ExtractedResource":
        """Return the same resource as an entry of another Bundle. The two share their derived values."""
        moved = ExtractedResource(index, self.data, self.resource, self.full_url, around, self.place, self.media_type)
        object.__setattr__(moved, "_derived", self._derived)
        return moved

    @property
    def resource_type(self) -> str:
        kind: str = self.resource["resourceType"]
        return kind


@dataclass(frozen=True, slots=True)
class LeftOut:
    """An item in the file that is not a record, with the reason."""

    place: str
    reason: str
    outcome: Resource | None = field(default=None, repr=False, compare=False)
    """The item's content, if it is an OperationOutcome."""


@dataclass(frozen=True, slots=True)
class BundleEnd:
    """Marks the end of a Bundle, and carries its metadata, such as the total and the paging links."""

    place: str
    head: Resource
    """The Bundle's members without its entries, plus the security labels of any nested response Bundles."""
    matches: int
    """The number of entries that are search matches, rather than included resources."""

    def link(self, relation: str) -> str | None:
        """Return the URL of the Bundle's link with this relation, such as `next`, or None."""
        links = self.head.get("link")
        found = [one for one in links if isinstance(one, dict)] if isinstance(links, list) else []
        return next((one.get("url") for one in found if one.get("relation") == relation), None)


FileItem: TypeAlias = ExtractedResource | LeftOut | BundleEnd


def extract_bundle(data: bytes) -> list[ExtractedResource]:
    """Return the resources of a FHIR Bundle in order, skipping OperationOutcomes.

    Raises Rejected(E_FHIR_INVALID), naming the line, the entry and the problem: not text, not JSON, a duplicate key,
    nested too deeply, too large, not a Bundle, no entries, or an entry without a resource or a type.
    """
    return bundle_resources(read_whole(data, "bundle"))


def bundle_resources(seen: list[FileItem]) -> list[ExtractedResource]:
    """Return the resources of a file that `read_whole` has read, or refuse the file as `extract_bundle` does."""
    end = seen[-1] if seen else None
    if not isinstance(end, BundleEnd) or any("entry" not in one.place for one in seen[:-1]):
        kind = f"a {end.resource_type}" if isinstance(end, ExtractedResource) and len(seen) == 1 else "several things"
        _refuse("bundle", f"the file is {kind}, not a Bundle")
    for one in seen:
        if isinstance(one, LeftOut) and one.reason != REMARK:
            _refuse(one.place, f"it has no resource, but {one.reason}")
    found = [replace(one, around=end.head) for one in seen if isinstance(one, ExtractedResource)]
    if not found:
        _refuse("bundle", "it has no entry with a resource")
    return found


def extract_ndjson(data: bytes) -> list[ExtractedResource]:
    """Return the resources of an NDJSON file in order, skipping OperationOutcomes.

    Raises Rejected(E_FHIR_INVALID), naming the line and the problem.
    """
    return [one for one in read_whole(data, "file") if isinstance(one, ExtractedResource)]


def read_whole(data: bytes, what: str) -> list[FileItem]:
    """Return the resources, skipped items and Bundle ends of a FHIR file that is held in memory.

    Error messages refer to the file as `what`.
    """
    if len(data) > limits.FHIR_FILE_BYTES_MAX:
        _refuse(what, f"{len(data)} bytes, the limit is {limits.FHIR_FILE_BYTES_MAX}")
    try:
        text = text_of(data, what, limits.FHIR_FILE_BYTES_MAX)
    except InvalidInput as error:
        raise Rejected(Code.E_FHIR_INVALID, str(error)) from error
    seen = list(read([text]))
    if len(seen) > limits.FHIR_ENTRIES_MAX + 1:
        _refuse(what, f"more than {limits.FHIR_ENTRIES_MAX} entries")
    return seen


def read(pieces: Iterable[str]) -> Iterator[FileItem]:
    """Yield everything in a file whose text arrives in `pieces`.

    `ExtractedResource.around` is not filled in; the `BundleEnd` that follows a Bundle's entries has that data. Raises
    Rejected(E_FHIR_INVALID), naming the line, the entry in a Bundle (counted from 0) and the problem.
    """
    text = _Text(iter(pieces))
    if not text.peek():
        _refuse("line 1", "it has no resource")
    number = 0
    for _ in text.things():
        if text.peek() == "<":
            _refuse(text.place, "this is XML or HTML: export FHIR as JSON, or ingest the file with 'record document'")
        if text.peek() != "{":
            _refuse(text.place, "expected a FHIR resource, which must be a JSON object")
        if _is_bundle(text):
            seen = _Bundle(text).read()
        else:
            place = text.place
            seen = iter([_extracted(place, *text.value(place))])
        for one in seen:
            yield replace(one, index=number) if isinstance(one, ExtractedResource) else one
            number += 1


def split_bundle(data: bytes) -> tuple[Resource, bytes] | None:
    """Return a Bundle's head and its unparsed entries, or None for anything else, which `read` must judge."""
    try:
        members = _MEMBERS.decode(data)
        if bytes(members.get("resourceType", b"")) != b'"Bundle"':
            return None
        entries = bytes(members.get("entry", b"[]"))
        # msgspec overlooks duplicate keys, so the strict parser gets everything around the entries.
        start = data.find(entries[:_AHEAD])
        if start >= 0 and data.startswith(entries, start):
            data = data[:start] + b"[]" + data[start + len(entries) :]
        head = _strictly(data)
        return (head, entries) if head.pop("entry", []) == [] else None
    except _MALFORMED:
        return None


def split_entries(entries: bytes) -> list[msgspec.Raw] | None:
    """Return each of the entries that `split_bundle` has found, or None if they are not an array."""
    try:
        return _ITEMS.decode(entries)
    except _MALFORMED:
        return None


def plain_entry(data: bytes) -> tuple[ExtractedResource | LeftOut, bool] | None:
    """Return an entry's resource and whether it is a search match, or None if `read` must judge the entry."""
    try:
        parts = _object(_strictly(data))
        value, full_url = _object(parts.get("resource")), parts.get("fullUrl")
        if value.get("resourceType", "Bundle") == "Bundle" or not isinstance(full_url, str | None):
            return None
        if _why_no_record(_object(parts.get("request")), _object(parts.get("response")), has_resource=True):
            return None
        exact = bytes(_MEMBERS.decode(data)["resource"]).decode()
        return _extracted("", value, exact, full_url), _object(parts.get("search")).get("mode", "match") == "match"
    except _MALFORMED:
        return None


def _strictly(data: bytes) -> Any:
    text = data.decode()
    value = _DECODER.decode(text)
    _check_value(value, text, "")
    return value


def _is_bundle(text: "_Text") -> bool:
    """Return whether the next object is a Bundle. One that cannot be parsed ahead is either a large Bundle
    or invalid.
    """
    match = text.match(_TYPE_FIRST)
    if match is not None:
        return match[1] == "Bundle"
    value = text.ahead()
    return value is None or value.get("resourceType") == "Bundle"


def _extracted(place: str, value: Any, exact: str, full_url: str | None = None) -> ExtractedResource | LeftOut:
    if not isinstance(value, dict):
        _refuse(place, "its resource is not an object")
    kind = value.get("resourceType")
    if not isinstance(kind, str) or not re.fullmatch(r"[A-Za-z]{1,64}", kind):
        _refuse(place, f"its resource has no resourceType: {_shown(kind)} is not a valid type")
    if not isinstance(value.get("id", ""), str):
        _refuse(place, f"the id of its resource is {_shown(value['id'])}, not a string")
    if kind == "OperationOutcome":
        return LeftOut(place, REMARK, value)
    data = exact.encode()
    if len(data) > limits.FHIR_RESOURCE_BYTES_MAX:
        _refuse(place, f"resource of {len(data)} bytes, the limit is {limits.FHIR_RESOURCE_BYTES_MAX}")
    return ExtractedResource(0, data, value, full_url, place=place)


class _Bundle:
    """Streams through the outer levels of a Bundle, whether its `resourceType` comes before or after the entries."""

    def __init__(self, text: "_Text") -> None:
        self._text = text
        self._start = text.place
        self._members: dict[str, Any] = {}
        self._marks: list[Any] = []
        self._entries = self._matches = 0

    def read(self) -> Iterator[FileItem]:
        for key in self._text.members(self._start):
            if key == "entry":
                for _ in self._text.items(self._start):
                    yield from self._entry()
                    self._entries += 1
            else:
                self._members[key], _ = self._text.value(self._start)
        if self._members.get("resourceType") != "Bundle":
            _refuse(
                self._start,
                f"resourceType is {_shown(self._members.get('resourceType'))}, and only a Bundle may be this large",
            )
        marks = {"meta": {"security": [*_security(self._members), *self._marks]}} if self._marks else {}
        yield BundleEnd(self._start, self._members | marks, self._matches)

    def _entry(self) -> Iterator[FileItem]:
        place = f"{self._text.place}, entry {self._entries}"
        spans = {key: self._text.value(place) for key in self._text.members(place)}
        parts = {key: value for key, (value, _) in spans.items()}
        search, request, response = (_object(parts.get(name)) for name in ("search", "request", "response"))
        self._matches += search.get("mode", "match") == "match"
        reason = _why_no_record(request, response, "resource" in parts)
        if reason is not None:
            yield LeftOut(place, reason)
            return
        if "resource" not in parts:
            _refuse(place, "it has no resource")
        value, exact = spans["resource"]
        if isinstance(value, dict) and value.get("resourceType") == "Bundle" and value.get("type") in _RESPONSE_BUNDLES:
            for inner in read([exact]):
                if isinstance(inner, BundleEnd):
                    self._marks += _security(inner.head)
                yield replace(inner, place=f"{place}, {inner.place.rpartition(', ')[2]}")
            return
        full_url = parts.get("fullUrl")
        if full_url is not None and not isinstance(full_url, str):
            _refuse(place, "fullUrl is not a string")
        yield _extracted(place, value, exact, full_url)


def _why_no_record(request: dict[str, Any], response: dict[str, Any], has_resource: bool) -> str | None:
    """Return why a valid entry contains no record, or None if it should contain one."""
    status = response.get("status")
    if isinstance(status, str) and status[:1] in ("4", "5"):
        return f"a request that failed with status {status[:3]}"
    if request.get("method") not in _STORING_METHODS and not (has_resource and response):
        return f"request.method {_shown(request['method'])}, which brings no record"
    return "an answer without a resource" if response and not has_resource else None


def _security(head: Resource) -> list[Any]:
    marks = _object(head.get("meta")).get("security")
    return marks if isinstance(marks, list) else [] if marks is None else [marks]


def _object(value: Any) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


class _Text:
    """A cursor over JSON text that arrives in pieces. Text that has been consumed is discarded."""

    def __init__(self, pieces: Iterator[str]) -> None:
        self._pieces = pieces
        self._buffer, self._at, self._line = "", 0, 1

    @property
    def place(self) -> str:
        """The line on which the next value starts."""
        self.peek()
        return f"line {self._line}"

    def peek(self) -> str:
        """Return the next character that is not whitespace, or an empty string at the end."""
        while True:
            match = _WHITESPACE.match(self._buffer, self._at)
            assert match is not None, "the pattern also matches the empty string"
            self._pass(match.end())
            if self._at < len(self._buffer):
                return self._buffer[self._at]
            if not self._more():
                return ""

    def things(self) -> Iterator[None]:
        """Yield once for each top-level value, or for each item of a top-level array. The caller reads the value."""
        while character := self.peek():
            if character == "[":
                yield from self.items(self.place)
            else:
                yield

    def match(self, pattern: re.Pattern[str]) -> re.Match[str] | None:
        """Match the start of the next value without consuming it."""
        if len(self._buffer) - self._at < _AHEAD:
            self._more()
        return pattern.match(self._buffer, self._at)

    def ahead(self) -> Any:
        """Parse the next value without consuming it. Return None if it is too large or not valid JSON."""
        try:
            return self._decoded()[0]
        except ValueError, RecursionError:
            return None

    def value(self, where: str) -> tuple[Any, str]:
        """Consume the next value, and return it with its exact text."""
        self.peek()
        try:
            value, end = self._decoded()
        except RecursionError:
            _refuse(where, f"nested deeper than {limits.FHIR_DEPTH_MAX} levels")
        except ValueError as error:
            _refuse(where, f"not valid JSON: {_message_of(error)}")
        exact = self._buffer[self._at : end]
        _check_value(value, exact, where)
        self._pass(end)
        return value, exact

    def members(self, where: str) -> Iterator[str]:
        """Yield the keys of an object. The caller must read each value before taking the next key."""
        self._take("{", where, "it is not an object")
        seen: set[str] = set()
        is_first = True
        while self._goes_on("}", is_first, where):
            if self.peek() != '"':
                _refuse(where, f"a key is missing at {self.place}")
            key, _ = self.value(where)
            if key in seen:
                _refuse(where, f"key {_shown(key)} appears twice in one object")
            seen.add(key)
            self._take(":", where, f"a colon is missing at {self.place}")
            yield key
            is_first = False

    def items(self, where: str) -> Iterator[None]:
        """Yield once for each item of an array. The caller must read each item before taking the next."""
        self._take("[", where, "entry is not an array")
        is_first = True
        while self._goes_on("]", is_first, where):
            yield
            is_first = False

    def _goes_on(self, closing: str, is_first: bool, where: str) -> bool:
        if self.peek() == closing:
            self._pass(self._at + 1)
            return False
        if not is_first:
            self._take(",", where, f"a comma is missing at {self.place}, or the file is truncated")
        return True

    def _take(self, character: str, where: str, otherwise: str) -> None:
        if self.peek() != character:
            _refuse(where, otherwise)
        self._pass(self._at + 1)

    def _decoded(self) -> tuple[Any, int]:
        while True:
            try:
                value, end = _DECODER.raw_decode(self._buffer, self._at)
            except json.JSONDecodeError:
                if not self._more():
                    raise
            else:
                if end < len(self._buffer) or not self._more():  # A number could continue in the next piece.
                    return value, end

    def _more(self) -> bool:
        """Read more text, and return whether there was any. The buffer at least doubles, which keeps
        re-parsing linear.
        """
        rest = len(self._buffer) - self._at
        if rest > limits.FHIR_RESOURCE_BYTES_MAX:
            return False
        found: list[str] = []
        while sum(map(len, found)) <= rest and (piece := next(self._pieces, "")):
            found.append(piece)
        if found:
            self._buffer, self._at = "".join([self._buffer[self._at :], *found]), 0
        return bool(found)

    def _pass(self, to: int) -> None:
        self._line += self._buffer.count("\n", self._at, to)
        self._at = to


def _message_of(error: ValueError) -> str:
    """Return the decoder's message without its position, which is relative to the buffer and not to the file."""
    return error.msg if isinstance(error, json.JSONDecodeError) else str(error)


def _check_value(value: Any, exact: str, where: str) -> None:
    if exact.count("{") + exact.count("[") > limits.FHIR_DEPTH_MAX:
        _check_depth(exact, where)
    if SURROGATE_ESCAPE.search(exact) and not is_unicode(value):
        _refuse(where, "a string contains half a character (an unpaired surrogate escape)")


def _check_depth(text: str, where: str) -> None:
    depth = 0
    for match in _NESTING.finditer(text):
        first = text[match.start()]
        if first in "[{":
            depth += 1
            if depth > limits.FHIR_DEPTH_MAX:
                _refuse(where, f"nested deeper than {limits.FHIR_DEPTH_MAX} levels")
        elif first in "]}":
            depth -= 1


def _shown(value: object) -> str:
    """Format a value for an error message. Anything that could be personal data is described, not quoted."""
    if isinstance(value, str):
        is_harmless = len(value) <= SHOWN_LENGTH_MAX or value in _WORDS
        return ascii(value) if is_harmless else f"a text of {len(value)} characters"
    return ascii(value)[:SHOWN_LENGTH_MAX] if isinstance(value, int | None) else f"a JSON {type(value).__name__}"


def _refuse(where: str, rule: str) -> NoReturn:
    raise Rejected(Code.E_FHIR_INVALID, f"{where}: {rule}")


__getattr__ = names_of(__name__)
