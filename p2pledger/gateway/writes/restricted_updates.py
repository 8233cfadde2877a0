"""Keep an update in overlay mode from taking a record out of the patient's restrictions, whoever writes it."""

from p2pledger.gateway.disclosure.authoriser import Authoriser
from p2pledger.gateway.errors import NO_UPSTREAM
from p2pledger.gateway.writes.stored import MALFORMED
from p2pledger.health.fhir.editing import editable, edited
from p2pledger.health.fhir.kept_protection import keep_restrictions, may_lift_restriction
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.errors import InvalidInput
from p2pledger.records.wholes import restricted, restricts_by_origin
from p2pledger.service.http.errors import RequestError


async def with_restrictions(
    authoriser: Authoriser, patient: str, earlier: ExtractedResource, sent: ExtractedResource
) -> ExtractedResource:
    """Return the record to store in place of `earlier`. Raises RequestError or Unavailable."""
    directory = authoriser.directory
    if not may_lift_restriction(earlier.resource, sent.resource) or (pid := await directory.pid(patient)) is None:
        return sent
    chart = await directory.chart(pid)
    if not restricts_by_origin(chart.all_scopes):
        return sent
    merged = await directory.merged(patient) if chart.held.merged else ()
    lookup = await authoriser.labeller.begin(patient, [earlier], "", merged=merged)
    index = await directory.index(pid, [earlier], chart.scopes, [("N",)], lookup)
    if lookup.has_failed:
        raise RequestError(NO_UPSTREAM, "the visit of a record that is to be updated could not be looked up")
    (entry,), new = directory.handles.without_doubt(index).entries, editable(sent)
    handles = {*entry.authors, entry.class_handle, *entry.compartments}
    try:
        keep_restrictions(editable(earlier), new, restricted(chart.all_scopes, index.wholes, handles))
    except InvalidInput as error:
        raise RequestError(MALFORMED) from error
    return sent if new == editable(sent) else edited(new)
