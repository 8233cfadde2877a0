"""Keep an update from removing labels that its writer did not mean to remove."""

from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.editing import editable, edited
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.writes.stored import MALFORMED, meta_version
from p2pledger.http.errors import Fault, RequestError

_SUBSET = Fault(
    422,
    "invalid",
    "This is only a part of the record (SUBSETTED), so storing it would delete the rest. Read the record without "
    "_elements or _summary, or send a PATCH.",
)


def next_version(earlier: ExtractedResource, sent: ExtractedResource) -> ExtractedResource:
    """Return the record to store in place of `earlier`. Raises RequestError.

    A feed builds each version from its own data, and knows nothing of a security label that somebody has added since.
    R4 asks servers to keep such labels, but not all do. So only a body that is an edited copy of the stored version, as
    its `meta.versionId` shows, can remove one. With `If-Match`, the body may be a copy of any other version.
    """
    if _is_subset(sent) and not _is_subset(earlier):
        raise RequestError(_SUBSET)
    present = [*values_at(sent.resource, ["meta", "security"])]
    missing = [one for one in values_at(earlier.resource, ["meta", "security"]) if one not in present]
    if not missing or meta_version(sent) == meta_version(earlier):
        return sent
    resource = editable(sent)
    meta = resource.get("meta", {})
    if not isinstance(meta, dict):
        raise RequestError(MALFORMED)
    return edited(resource | {"meta": meta | {"security": [*values_at(meta, ["security"]), *missing]}})


def _is_subset(item: ExtractedResource) -> bool:
    return "SUBSETTED" in values_at(item.resource, ["meta", "tag", "code"])
