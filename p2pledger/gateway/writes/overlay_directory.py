"""Apply the rules for writing a record of the directory, which has no patient, no consent and no log.

Patients' records inherit labels from medicines, wards and equipment, and a consent can exclude the person behind a
role. An update must therefore not lift what any of this protects, whether or not a record depends on it at present.
"""

from collections.abc import Collection
from dataclasses import dataclass
from typing import ClassVar

from p2pledger.fhir.inheritance import identifiers_of, links
from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import NO_UPSTREAM
from p2pledger.gateway.search.references import addresses_in, binaries_in
from p2pledger.gateway.sources.overlay import OverlayReader
from p2pledger.http.errors import Fault, RequestError

SHARED_THINGS = frozenset({"Device", "Schedule"})
"""The types of a chart that belong to the directory if they name no patient."""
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

    ABOUT_A_PATIENT: ClassVar = Fault(
        422, "invalid", "A record of the directory cannot contain or refer to a patient's records."
    )
    LABELLED: ClassVar = Fault(
        403, "forbidden", "A directory record with a security label cannot be changed through the gateway."
    )

    async def check(
        self,
        query: RecordQuery,
        item: ExtractedResource,
        earlier: ExtractedResource | None,
        referred: Collection[ExtractedResource],
    ) -> None:
        """Refuse the write unless the caller may make it. `referred` has the records that it newly names."""
        if query.caller.is_patient or query.caller.patient is not None:
            raise RequestError(_STAFF_ONLY)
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


def _sources(item: ExtractedResource) -> set[tuple[str | None, str]]:
    """Return the references by which a record can get labels, or by which consents find its person."""
    if item.resource_type == "PractitionerRole":
        people = [item.resource.get(name) for name in ("practitioner", "organization")]
        return {(None, name) for member in ("reference", "value") for name in addresses_in(people, member)}
    return {(one.kind, one.name) for one in links(item)}
