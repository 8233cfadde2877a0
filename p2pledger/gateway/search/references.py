"""Find the records that a resource refers to, and search for many of them at once."""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, TypeAlias

from p2pledger.gateway.search.definitions import SearchParameter
from p2pledger.health.fhir.spans import ExtractedResource

Name: TypeAlias = tuple[str, str]
"""A record's type and id. A reference can also give a canonical URL in place of the id, or leave the type empty."""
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


def short_searches(parameters: Sequence[tuple[str, str]]) -> list[list[tuple[str, str]]]:
    """Return searches with short values that together find what this one does, by splitting lists of alternatives."""
    searches: list[list[tuple[str, str]]] = [[]]
    for name, value in parameters:
        parts = [value]
        if len(value) > _VALUE_LENGTH_MAX and len(searches) == 1 and not name.endswith((":not", ":not-in")):
            parts = [*comma_lists(re.findall(r"(?:\\.|[^,])+", value, re.DOTALL))] or parts
        searches = [[*one, (name, part)] for one in searches for part in parts]
    return searches


def targets_in(item: ExtractedResource, parameter: SearchParameter, base: str | None) -> Iterator[Name]:
    """Yield the names of the records on the same server that a record refers to by a search parameter."""
    for value in parameter.values(item.resource):
        address = str(value.get("reference", "") if isinstance(value, dict) else value)
        if (target := target_of(address, base)) is not None:
            if parameter.target in (None, target[0]):
                yield target
        elif base is None and address.startswith("urn:uuid:"):  # Vaults keep a Bundle's own references.
            yield parameter.target or "", address.removeprefix("urn:uuid:")
        elif isinstance(value, str) and is_canonical(value):
            yield from ((kind, value) for kind in parameter.targets)


def is_canonical(name: str) -> bool:
    """Return whether a name is the URL of a form, a plan or the like, and not an id."""
    return ":" in name


def names_of_record(item: ExtractedResource) -> set[Name]:
    """Return every name under which `targets_in` can yield this record."""
    kind, identifier, url = item.resource_type, str(item.resource.get("id")), item.resource.get("url")
    urls = (url, f"{url}|{item.resource.get('version')}") if isinstance(url, str) and is_canonical(url) else ()
    return {(kind, identifier), ("", identifier), *((kind, one) for one in urls)}


def filters_for(names: Iterable[str]) -> list[tuple[str, str]]:
    """Return the filters that together find the records with these ids or canonical URLs."""
    given = sorted(set(names))
    urls = dict.fromkeys(one.partition("|")[0] for one in given if is_canonical(one))
    filters = ("_id", ",".join(one for one in given if not is_canonical(one))), ("url", any_of(urls))
    return [(name, value) for name, value in filters if value]


def referring_to(items: Iterable[ExtractedResource], parameter: SearchParameter) -> list[str]:
    """Return the values of a reference parameter that find the references to these records."""
    names = {name for item in items for name in names_of_record(item) if name[0]}
    if parameter.is_canonical:
        return [any_of([name]) if is_canonical(name) else f"{kind}/{name}" for kind, name in sorted(names)]
    return [f"{kind}/{name}" for kind, name in sorted(names) if not is_canonical(name)]


def name_of(item: ExtractedResource) -> str:
    """Return a record's `Type/id`."""
    return f"{item.resource_type}/{item.resource.get('id')}"


def referred_to(item: ExtractedResource, base: str | None) -> frozenset[tuple[str, str]]:
    """Return the type and id of each record on the same server that a record refers to."""
    return frozenset(filter(None, (target_of(address, base) for address in addresses_in(item.resource, "reference"))))


def any_of(values: Iterable[str]) -> str:
    """Return the value of a search parameter that matches any of these values."""
    return ",".join(re.sub(r"[\\,$]", r"\\\g<0>", value) for value in values)
