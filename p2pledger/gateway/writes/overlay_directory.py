"""Apply the rules for writing a record of the directory, which has no patient, consent or log, or referring to one.

Patients' records inherit labels from medicines, wards and equipment, and a consent can exclude the person behind a
role. An update must therefore not lift what any of this protects, whether or not a record depends on it at present.
"""

from collections.abc import Collection
from dataclasses import dataclass
from typing import ClassVar

from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import DENIED, NO_UPSTREAM, NOT_FOUND
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.search.references import addresses_in, binaries_in, name_of, referred_to
from p2pledger.gateway.sources.overlay import OverlayReader
from p2pledger.gateway.upstream.charts import fetch_by_id
from p2pledger.gateway.upstream.client import UpstreamResult
from p2pledger.gateway.writes.stored import BAD_REFERENCE
from p2pledger.gateway.writes.transaction_entries import directory_is_closed
from p2pledger.health.fhir.directory_types import DIRECTORY
from p2pledger.health.fhir.inheritance import identifiers_of, links
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.service.http.errors import Fault, RequestError

SHARED_THINGS = frozenset({"Device", "Schedule"})
"""The types of a chart that belong to the directory if they name no patient."""
_CHANGED_BY_BOOKING = frozenset({"status", "overbooked", "meta"})
"""The elements of a Slot that can always be changed. Of `meta`, the security labels must stay."""
_STAFF_ONLY = Fault(403, "forbidden", "Changing the directory needs a token of staff that is not limited to a patient.")
_LIFTS = Fault(
    409,
    "conflict",
    "This update could expose patients' records, because it removes a sensitive code, something that labels are "
    "inherited by, or the person of a role. Create a new record instead.",
)


@dataclass(frozen=True, slots=True)
class DirectoryRules:
    """Checks writes of directory records."""

    records: OverlayReader
    allowed: Collection[str]
    """The types that the organisation lets applications write."""

    ABOUT_A_PATIENT: ClassVar = Fault(
        422, "invalid", "A record of the directory cannot contain or refer to a patient's records."
    )
    LABELLED: ClassVar = Fault(
        403, "forbidden", "A directory record with a security label cannot be changed through the gateway."
    )

    def require_allowed(self, query: RecordQuery, item: ExtractedResource, earlier: ExtractedResource | None) -> None:
        """Refuse the write unless the organisation allows its kind, and the caller is staff."""
        if item.resource_type not in self.allowed and not _is_booking(item, earlier):
            raise RequestError(directory_is_closed(item.resource_type))
        if query.caller.is_patient or query.caller.patient is not None:
            raise RequestError(_STAFF_ONLY)

    async def check(
        self, item: ExtractedResource, earlier: ExtractedResource | None, referred: Collection[ExtractedResource]
    ) -> None:
        """Refuse the write if it could expose a patient's record. `referred` has the records that it newly names."""
        base, owners = self.records.upstream.base, self.records.upstream.owners
        files = binaries_in(item.resource, base) - (set() if earlier is None else binaries_in(earlier.resource, base))
        if files or any(one.resource_type not in SHARED_THINGS or owners(one) for one in referred):
            raise RequestError(self.ABOUT_A_PATIENT)
        if earlier is not None and await self._lifts_protection(earlier, item):
            raise RequestError(_LIFTS)

    async def _lifts_protection(self, earlier: ExtractedResource, item: ExtractedResource) -> bool:
        lookup = await self.records.authoriser.labeller.begin("", [earlier, item], "")
        if lookup.has_failed:
            raise RequestError(NO_UPSTREAM, "the labelling program has failed")
        before, after = ({*one} - {"N"} for one in lookup.own)
        if not before <= after or not _sources(earlier) <= _sources(item):
            return True
        can_pass_labels = bool(before or _sources(earlier))
        return can_pass_labels and not {*identifiers_of(earlier.resource)} <= {*identifiers_of(item.resource)}


async def require_no_new_access(
    records: OverlayReader, query: RecordQuery, patient: str, item: ExtractedResource, earlier: ExtractedResource | None
) -> None:
    """Raise BAD_REFERENCE if a patient's record would open a labelled record of the directory to its writer.

    Such a record is shown with any visible record that refers to it. A patient may therefore name only those that she
    can read already. Staff must be able to admit somebody to a secret ward, and to prescribe a labelled drug of the
    formulary or a new preparation. They may not name a preparation that was made for another patient.
    """
    upstream, is_patient, scopes = records.upstream, query.caller.is_patient, query.caller.scopes
    new = {*referred_to(item, upstream.base)} - {*(() if earlier is None else referred_to(earlier, upstream.base))}
    named = [one for one in new if one[0] == "Medication" or (is_patient and one[0] in DIRECTORY)]
    found = await fetch_by_id(upstream, [one for one in named if is_patient or scopes.show_type(one[0])])
    for target in (await records.directory.split_by_label(UpstreamResult([*found.values()]))).labelled:
        if is_patient or await _is_made_for_another(records, target, patient):
            try:
                await records.read(query, *name_of(target).split("/"))
            except RequestError as failure:
                raise (RequestError(BAD_REFERENCE) if failure.fault in (NOT_FOUND, DENIED) else failure) from failure


async def _is_made_for_another(records: OverlayReader, medication: ExtractedResource, patient: str) -> bool:
    """Return whether a Medication is marked as restricted, and is prescribed to just one patient, who is another."""
    if not any(code in ("R", "V") for code in values_at(medication.resource, ["meta", "security", "code"])):
        return False
    users = set[str]().union(*map(records.upstream.owners, await records.directory.prescriptions(medication)))
    return len(users) == 1 and patient not in users


def _is_booking(item: ExtractedResource, earlier: ExtractedResource | None) -> bool:
    """Return whether an update only takes or frees a slot."""
    if item.resource_type != "Slot" or earlier is None:
        return False
    before, after = (
        ({name: one.resource[name] for name in one.resource.keys() - _CHANGED_BY_BOOKING}, _security_labels(one))
        for one in (earlier, item)
    )
    return before == after


def _security_labels(item: ExtractedResource) -> list[object]:
    return [*values_at(item.resource, ["meta", "security"])]


def _sources(item: ExtractedResource) -> set[tuple[str | None, str]]:
    """Return the references by which a record can get labels, or by which consents find its person."""
    if item.resource_type == "PractitionerRole":
        people = [item.resource.get(name) for name in ("practitioner", "organization")]
        return {(None, name) for member in ("reference", "value") for name in addresses_in(people, member)}
    return {(one.kind, one.name) for one in links(item)}
