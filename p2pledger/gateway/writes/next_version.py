"""Keep an update from removing labels that its writer did not mean to remove."""

from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.writes.stored import MALFORMED, WriteRequest, meta_version
from p2pledger.health.fhir.editing import editable, edited
from p2pledger.health.fhir.kept_protection import keep_labels
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.errors import InvalidInput
from p2pledger.service.http.errors import Fault, RequestError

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
    if not _is_subset(earlier):
        require_whole(sent)
    if meta_version(sent) is not None and meta_version(sent) == meta_version(earlier):
        return sent
    resource = editable(sent)
    try:
        keep_labels(earlier.resource, resource)
    except InvalidInput as error:
        raise RequestError(MALFORMED) from error
    return sent if resource == editable(sent) else edited(resource)


def names_no_version(request: WriteRequest, sent: ExtractedResource) -> bool:
    """Return whether nothing shows that the writer has read the record. A condition has set its own `match` by now."""
    has_match = request.condition is None and (request.match or "*").strip() != "*"
    return request.method == "PUT" and not has_match and meta_version(sent) is None


def require_whole(sent: ExtractedResource) -> None:
    """Refuse an update with a record that was read with `_elements` or `_summary`."""
    if _is_subset(sent):
        raise RequestError(_SUBSET)


def _is_subset(item: ExtractedResource) -> bool:
    return "SUBSETTED" in values_at(item.resource, ["meta", "tag", "code"])
