"""Decide whether a record may be deleted from the upstream server.

Other records may owe their labels to it. Which ones do would depend on hidden records, so the decision rests on the
record alone: one without any label, of its own or inherited, has none to pass on.
"""

from dataclasses import dataclass

from p2pledger.gateway.config import DeleteSection
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import NO_SCOPE, NO_UPSTREAM
from p2pledger.gateway.search.references import binaries_in
from p2pledger.gateway.sources.overlay import OverlayReader
from p2pledger.health.fhir.inheritance import RecordLinks
from p2pledger.health.fhir.kept_marks import transfer_marks
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.service.http.errors import Fault, RequestError

_INSTEAD = "Set its status to entered-in-error instead."
_NOT_STAFF = Fault(403, "forbidden", "Only staff can delete a record, and only one that is about a single patient.")
_PARTIAL_VIEW = Fault(
    403, "forbidden", f"To delete a record, you must be allowed to read the patient's whole chart. {_INSTEAD}"
)
_PROTECTS = Fault(
    409, "conflict", f"This record is sensitive or has a file, so its deletion could expose other records. {_INSTEAD}"
)


@dataclass(frozen=True, slots=True)
class DeleteRules:
    """Checks deletions of the types that the organisation allows."""

    records: OverlayReader
    settings: DeleteSection

    async def check(self, query: RecordQuery, item: ExtractedResource) -> str:
        """Return the patient of a record that the caller may see. Raises RequestError unless it may be deleted."""
        upstream, authoriser = self.records.upstream, self.records.authoriser
        requester, owners = await authoriser.requester(query), upstream.owners(item)
        if not query.caller.scopes.permit("d", item.resource):
            raise RequestError(NO_SCOPE)
        if requester is None or len(owners) != 1:
            raise RequestError(_NOT_STAFF)
        (patient,) = owners
        if self.settings.server_checks_references and not await sees_whole_chart(self.records, query, patient):
            raise RequestError(_PARTIAL_VIEW)
        if authoriser.labeller.policy.is_narrow and RecordLinks.of(item).is_stay:
            raise RequestError(_PROTECTS)  # It may pass a diagnosis on to its letters, which the caller must not learn.
        merged = await authoriser.merged(query, requester, patient)
        lookup = await authoriser.labeller.begin(patient, [item], requester.purpose, merged=merged)
        (labels,) = await lookup.complete([0])
        if lookup.warnings:
            raise RequestError(NO_UPSTREAM, "the labels of a record that is to be deleted could not be looked up")
        # A file is shown only if every record that points to it is, so each of them may be what protects it.
        if labels != ("N",) or transfer_marks(item.resource) or binaries_in(item.resource, upstream.base):
            raise RequestError(_PROTECTS)
        return patient


async def sees_whole_chart(records: OverlayReader, query: RecordQuery, patient: str) -> bool:
    """Return whether no record of a patient can be hidden from the caller. This depends on no record."""
    if not query.caller.scopes.are_unlimited or query.named_purpose == "BTG":
        return False
    authoriser = records.authoriser
    requester = await authoriser.requester(query)
    if requester is None:
        return query.is_about(patient)
    for one in (patient, *await authoriser.merged(query, requester, patient)):
        chart = await authoriser.chart(query, requester, one, "Observation")
        if chart is None or not chart.rules.opens_everything(requester):
            return False
    return True
