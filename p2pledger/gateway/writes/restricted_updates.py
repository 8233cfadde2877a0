"""Keep an update in overlay mode from taking a record out of the patient's restrictions, whoever writes it."""

from p2pledger.gateway.disclosure.authoriser import Authoriser
from p2pledger.gateway.errors import NO_UPSTREAM
from p2pledger.gateway.writes.stored import MALFORMED
from p2pledger.health.fhir.editing import editable, edited
from p2pledger.health.fhir.kept_protection import Restricted, keep_restrictions, may_lift_restriction
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.errors import InvalidInput
from p2pledger.records.wholes import OF_FORMER_DUPLICATE, restricted, restricts_by_origin
from p2pledger.service.http.errors import RequestError


async def with_restrictions(
    authoriser: Authoriser, patient: str, earlier: ExtractedResource, sent: ExtractedResource
) -> ExtractedResource:
    """Return the record to store in place of `earlier`. Raises RequestError or Unavailable."""
    if not may_lift_restriction(earlier.resource, sent.resource):
        return sent
    if (covered := await restrictions_on(authoriser, patient, earlier)) is None:
        return sent
    new = editable(sent)
    try:
        keep_restrictions(editable(earlier), new, covered)
    except InvalidInput as error:
        raise RequestError(MALFORMED) from error
    return sent if new == editable(sent) else edited(new)


async def restrictions_on(authoriser: Authoriser, patient: str, item: ExtractedResource) -> Restricted | None:
    """Return how restrictions cover a stored record, or None if the patient has none that a write could lift."""
    directory = authoriser.directory
    if (pid := await directory.pid(patient)) is None:
        return None
    chart = await directory.chart(pid)
    hiding = await directory.hidden_by_separated(chart)
    if not (hiding or restricts_by_origin(chart.all_scopes)):
        return None
    separated = await directory.separated(chart) if hiding else ()
    merged = await directory.merged(patient) if chart.held.merged else ()
    lookup = await authoriser.labeller.begin(patient, [item], "", merged=merged, separated=separated)
    index = await directory.index(pid, [item], chart.scopes, [("N",)], lookup)
    tied = [await directory.handles.belonging_to(*one, [item], lookup) for one in hiding.items()]
    if lookup.has_failed:
        raise RequestError(NO_UPSTREAM, "the visit of a record that is to be updated could not be looked up")
    (entry,) = directory.handles.without_doubt(index).entries
    wholes = [*index.wholes, OF_FORMER_DUPLICATE] if any(tied) else index.wholes
    return restricted(chart.all_scopes, wholes, {*entry.authors, entry.class_handle, *entry.compartments})
