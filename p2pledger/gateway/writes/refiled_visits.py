"""Give a visit that is filed again in overlay mode the protection of the stored one (`fhir.refiled_visits`)."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field

import trio

from p2pledger.gateway.errors import NO_UPSTREAM
from p2pledger.gateway.labels.fetcher import Fetcher, Wanted
from p2pledger.gateway.labels.found import key_of
from p2pledger.gateway.people import cached_directory
from p2pledger.gateway.writes.restricted_updates import restrictions_on
from p2pledger.gateway.writes.stored import MALFORMED
from p2pledger.gateway.writes.unfiltered import UnfilteredRecords
from p2pledger.health.enrolment.status import status_of
from p2pledger.health.fhir.editing import editable, edited
from p2pledger.health.fhir.refiled_visits import keep_protection, may_replace, visit_numbers
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.errors import InvalidInput, PeerFault, Unavailable
from p2pledger.service.http.errors import RequestError


@dataclass(frozen=True, slots=True)
class RefiledVisits:
    """Prepares the new records of one request. It searches once for each patient who gets a visit with a number."""

    stored: UnfilteredRecords
    created: Sequence[tuple[str | None, ExtractedResource]]
    """Each new record with its patient."""
    _found: dict[str, list[ExtractedResource]] = field(default_factory=dict)

    async def protected(self, patient: str, item: ExtractedResource) -> ExtractedResource:
        """Return a new record as it is to be stored. Raises RequestError or Unavailable."""
        visits = await self._numbered(patient) if visit_numbers(item.resource) else ()
        if not (replaced := [one for one in visits if may_replace(item.resource, one.resource)]):
            return item
        authoriser, new = self.stored.records.authoriser, editable(item)
        own = [one for one in replaced if patient in self.stored.records.upstream.owners(one)]
        covered = [(one, await restrictions_on(authoriser, patient, one)) for one in own]
        try:
            hidden = (editable(one) for one, how in covered if how is not None and how.by_visit)
            keep_protection(new, [*map(editable, own)], hidden)
            keep_protection(new, [editable(one) for one in replaced if one not in own], ())
        except InvalidInput as error:
            raise RequestError(MALFORMED) from error
        return item if new == editable(item) else edited(new)

    async def _numbered(self, patient: str) -> list[ExtractedResource]:
        """Return the stored visits that have the number of a new one, in her chart and those it is merged with."""
        if patient not in self._found:
            numbers = {x for owner, one in self.created if owner == patient for x in visit_numbers(one.resource)}
            labeller, charts = self.stored.records.authoriser.labeller, (patient, *await self._merged(patient))
            fetcher = Fetcher(labeller.upstream, charts, labeller.time_limit_s, labeller.listed_max, reads_files=False)
            await fetcher.fetch({"Encounter": Wanted(numbers)})
            if None in (found := [fetcher.named(("Encounter", one)) for one in numbers]):
                raise RequestError(NO_UPSTREAM, "the stored visits with the number of a new one could not be looked up")
            self._found[patient] = [*{key_of(one): one for some in found for one in some or ()}.values()]
        return self._found[patient]

    async def _merged(self, patient: str) -> tuple[str, ...]:
        """Return a patient's other ids. If the chain has no merge of hers, a failing vault service stops no visit."""
        directory = self.stored.records.authoriser.directory
        pid, state = await directory.pid(patient), None if directory.copy is None else directory.copy.view()
        if pid is None or state is None or status_of(pid, state).merged:
            return await directory.merged(patient)
        with trio.move_on_after(2 * cached_directory.REPLY_TIMEOUT_S), suppress(Unavailable, PeerFault):
            return await directory.merged(patient)  # The FHIR server may have a link that is not recorded yet.
        return ()
