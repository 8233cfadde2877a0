"""The result of one search for related records, indexed by what the label lookups ask of it."""

from collections.abc import Mapping, Sequence
from typing import TypeAlias

from p2pledger.gateway.labels.referrers import ALL_REFERRERS
from p2pledger.health.fhir.inheritance import RecordLinks
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.codec import Value

Key: TypeAlias = tuple[str, str]
"""A resource type, and an id or an identifier (`system|value`)."""
Referrer: TypeAlias = tuple[str | None, ExtractedResource]
"""The type that a reference gives, and the record that has the reference."""


class Found(Value, frozen=True):
    """The records that a search of one chart has found."""

    items: Sequence[ExtractedResource]
    by_key: Mapping[Key, ExtractedResource]
    referrers: Sequence[tuple[Key, Referrer]]
    """The references that may pass labels on, each under its record's type and the name that it refers to."""
    may_be_shared: bool
    """Whether any other answer would have got the same, and the server has left nothing out."""
    is_too_long: bool = False
    """Whether the chart has more such records than were asked for. None of them is here then."""

    @staticmethod
    def of(items: Sequence[ExtractedResource], *, may_be_shared: bool) -> "Found":
        """Index records by their ids and by the names that they refer to."""
        by_key, referrers = dict[Key, ExtractedResource](), list[tuple[Key, Referrer]]()
        for item in items:
            key, references = item.derived(referrals)
            by_key.setdefault(key, item)
            for kind, name in references:
                referrers.append(((key[0], name), (kind, item)))
        return Found(items, by_key, referrers, may_be_shared)


def key_of(item: ExtractedResource) -> Key:
    """Return a record's type and id."""
    return item.resource["resourceType"], str(item.resource.get("id"))


def referrals(item: ExtractedResource) -> tuple[Key, list[tuple[str | None, str]]]:
    """Return a record's key, and those of its references along which it may pass its labels on."""
    references = item.derived(RecordLinks.of).references
    return key_of(item), [
        one for one in references if one[0] is None or item.resource_type in ALL_REFERRERS.get(one[0], ())
    ]
