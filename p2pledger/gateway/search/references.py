"""Find the records that a resource refers to, and search for many of them at once."""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from p2pledger.fhir.spans import ExtractedResource

_LITERAL = re.compile(r"([A-Z][A-Za-z]+)/([A-Za-z0-9.-]{1,64})(?:/_history/[A-Za-z0-9.-]{1,64})?")
_VALUE_LENGTH_MAX = 1_000
"""Short enough for any server's URL limit, and for a request to another organisation's gateway."""


def target_of(address: object, base: str | None) -> tuple[str, str] | None:
    """Return the type and id in a relative address or in one below `base`; None for any other address."""
    found = _LITERAL.fullmatch(address.removeprefix(f"{base}/")) if isinstance(address, str) else None
    return None if found is None or not found[2].strip(".") else (found[1], found[2])


def with_references_moved(data: bytes, old: str, new: str) -> bytes:
    """Return JSON text in which the references and file URLs that start with `old` start with `new` instead.

    Other URLs stay as they are, because the names of code systems and extensions often start with a server's address.
    """
    if old.encode() not in data and old.replace("/", "\\/").encode() not in data:
        return data
    start = re.escape(old).replace("/", r"\\?/")  # JSON may escape a slash.
    # With a type and an id after it, a longer base URL that merely starts with `old` cannot match.
    record, file = r'[A-Z][A-Za-z]+(?:\\?/[\w.-]+(?:"|\\?/_history)|\?)', r"Binary\\?/"
    pattern = rf'("reference"\s*:\s*"){start}(?={record})|("url"\s*:\s*"){start}(?={file})'
    return re.sub(pattern.encode(), lambda found: (found[1] or found[2]) + new.encode(), data)


def addresses_in(value: Any, member: str) -> Iterator[str]:
    """Yield the text of every member with this name, such as `reference` or `url`, at any depth."""
    if isinstance(value, Mapping) and isinstance(value.get(member), str):
        yield value[member]
    for inner in value.values() if isinstance(value, Mapping) else value if isinstance(value, list) else ():
        yield from addresses_in(inner, member)


def binaries_in(resource: Mapping[str, Any], base: str) -> set[str]:
    """Return the ids of the Binary resources that a record's attachments point to."""
    targets = (target_of(address, base) for address in addresses_in(resource, "url"))
    return {target[1] for target in targets if target is not None and target[0] == "Binary"}


def comma_lists(values: Iterable[str]) -> Iterator[str]:
    """Join values with commas, in as few search values as their length allows."""
    joined = ""
    for value in sorted(set(values)):
        if joined and len(joined) + len(value) >= _VALUE_LENGTH_MAX:
            yield joined
            joined = ""
        joined = f"{joined},{value}" if joined else value
    if joined:
        yield joined


def name_of(item: ExtractedResource) -> str:
    """Return a record's `Type/id`."""
    return f"{item.resource_type}/{item.resource.get('id')}"


def referred_to(item: ExtractedResource, base: str | None) -> frozenset[tuple[str, str]]:
    """Return the type and id of each record on the same server that a record refers to."""
    return frozenset(filter(None, (target_of(address, base) for address in addresses_in(item.resource, "reference"))))


def any_of(values: Iterable[str]) -> str:
    """Return the value of a search parameter that matches any of these values."""
    return ",".join(re.sub(r"[\\,$]", r"\\\g<0>", value) for value in values)
