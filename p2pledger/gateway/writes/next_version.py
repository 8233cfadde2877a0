"""Keep an update from removing labels that its writer did not mean to remove."""

from collections.abc import Iterable, Sequence
from typing import Any

from p2pledger.fhir.sensitivity import explicit_marks, marks
from p2pledger.fhir.spans import ExtractedResource, Resource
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
    if meta_version(sent) is not None and meta_version(sent) == meta_version(earlier):
        return sent
    stored, resource = earlier.resource, editable(sent)
    _keep(resource, ["meta", "security"], values_at(stored, ["meta", "security"]))
    _keep(resource, ["meta", "tag"], filter(marks, values_at(stored, ["meta", "tag"])))
    _keep(resource, ["securityLabel"], (x for x in values_at(stored, ["securityLabel"]) if marks({"securityLabel": x})))
    if _strictness(stored) > _strictness(resource):
        resource["confidentiality"] = stored["confidentiality"]
    # Any other label is on a part of the record, such as a contained resource, which the new version may not have.
    present = explicit_marks(resource)
    parts = {name: value for name, value in stored.items() if name != "confidentiality"}
    _keep(resource, ["meta", "security"], (one for key, one in explicit_marks(parts).items() if key not in present))
    return sent if resource == editable(sent) else edited(resource)


def _keep(resource: dict[str, Any], path: Sequence[str], labels: Iterable[Any]) -> None:
    """Add the labels that the list at `path` lacks. Raises MALFORMED."""
    present = [*values_at(resource, path)]
    if missing := [one for one in labels if one not in present]:
        parent = resource.setdefault("meta", {}) if path[0] == "meta" else resource
        if not isinstance(parent, dict):
            raise RequestError(MALFORMED)
        parent[path[-1]] = present + missing


def _strictness(resource: Resource) -> int:
    """Rank a Composition's `confidentiality`: normal, restricted or unknown, and very restricted."""
    code = resource.get("confidentiality", "N")
    return 2 if code == "V" else len(marks({"confidentiality": code}))


def _is_subset(item: ExtractedResource) -> bool:
    return "SUBSETTED" in values_at(item.resource, ["meta", "tag", "code"])
