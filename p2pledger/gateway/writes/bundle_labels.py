"""Put the sensitive labels of a transaction or batch on its records, because the Bundle itself is not stored."""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from p2pledger.gateway.writes.sent_bundles import MALFORMED_BUNDLE
from p2pledger.health.fhir.code_tables import CodeTable, tag_labels
from p2pledger.health.fhir.directory_types import DIRECTORY
from p2pledger.health.fhir.kept_protection import keep_values
from p2pledger.health.fhir.resources import listed
from p2pledger.health.fhir.sensitivity import marks
from p2pledger.service.http.errors import Fault, RequestError

_UNLABELLED = (*DIRECTORY, "Patient", "Bundle")
"""A label on her Patient would take her off the ward list. A document may be signed, and inherits from its record."""
_HAS_PATCH = Fault(
    422,
    "not-supported",
    "This Bundle has a sensitive label, which a patch cannot pass on. Label the records instead of the Bundle.",
)


class _Head(msgspec.Struct):
    meta: Any = None


def with_bundle_labels(data: bytes, tables: Sequence[CodeTable]) -> bytes:
    """Return a Bundle whose records have its sensitive labels, or the same bytes if it has none.

    Raises RequestError.
    """
    try:
        meta, tags = msgspec.json.decode(data, type=_Head).meta, tag_labels(tables)
        labels = {
            name: [one for one in listed(meta, name) if marks({"meta": {name: [one]}}, tags)]
            for name in ("security", "tag")
        }
        if not any(labels.values()):
            return data
        bundle = msgspec.json.Decoder(float_hook=msgspec.Raw).decode(data)
        for entry in listed(bundle, "entry"):
            _label(entry, labels)
        return msgspec.json.encode(bundle)
    except (msgspec.DecodeError, RecursionError) as error:
        raise RequestError(MALFORMED_BUNDLE) from error


def _label(entry: object, labels: Mapping[str, list[Any]]) -> None:
    methods = [method for request in listed(entry, "request") for method in listed(request, "method")]
    if "PATCH" in methods:
        raise RequestError(_HAS_PATCH)
    for resource in listed(entry, "resource"):
        if not isinstance(resource, dict) or resource.get("resourceType") in _UNLABELLED:
            continue
        if not isinstance(resource.setdefault("meta", {}), dict):
            raise RequestError(MALFORMED_BUNDLE)
        for name, codings in labels.items():
            keep_values(resource["meta"], name, codings)
