"""Prepare a declared source's update in overlay mode. It has not seen the stored record, so it lifts no protection."""

from p2pledger.gateway.errors import NO_UPSTREAM
from p2pledger.gateway.labels.lookup import Labeller
from p2pledger.gateway.writes.stored import MALFORMED
from p2pledger.health.fhir.editing import editable, edited
from p2pledger.health.fhir.inheritance import links
from p2pledger.health.fhir.kept_protection import keep_labels, keep_sensitivity, keep_visit
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.errors import InvalidInput
from p2pledger.service.http.errors import RequestError


async def with_protection(
    labeller: Labeller, patient: str, earlier: ExtractedResource, sent: ExtractedResource
) -> ExtractedResource:
    """Return the record to store in place of `earlier`. Raises RequestError."""
    stored, new = editable(earlier), editable(sent)
    try:
        keep_labels(stored, new)
        keep_visit(stored, new)
        # With their id, both versions would get the labels of the stored one.
        before, after = (edited({name: one[name] for name in one if name != "id"}) for one in (stored, new))
        keep_sensitivity(stored, new, await _lost_labels(labeller, patient, before, after))
    except InvalidInput as error:
        raise RequestError(MALFORMED) from error
    return sent if new == editable(sent) else edited(new)


async def _lost_labels(
    labeller: Labeller, patient: str, before: ExtractedResource, after: ExtractedResource
) -> set[str]:
    inherits_the_same, labels = {*links(before)} <= {*links(after)}, list[set[str]]()
    for item in (before, after):
        lookup = await labeller.begin(patient, [item], "")
        labels.append({*(lookup.own if inherits_the_same else await lookup.complete([0]))[0]})
        if lookup.has_failed:
            raise RequestError(NO_UPSTREAM, "the labels of a record that is to be updated could not be looked up")
    return labels[0] - labels[1]
