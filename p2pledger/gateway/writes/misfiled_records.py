"""Refuse a record whose patient number or visit is certainly another patient's on the upstream server.

In vault mode, the custodian does that (`custodian/writes/misfiled_records.py`).
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field

import structlog
import trio

from p2pledger.custodian.patients.details import is_placeholder
from p2pledger.gateway.search.references import any_of
from p2pledger.gateway.time_budgets import waiting_for
from p2pledger.gateway.upstream.charts import read_if_exists
from p2pledger.gateway.writes.stored import OTHERS_NUMBER, OTHERS_VISIT
from p2pledger.gateway.writes.unfiltered import UnfilteredRecords
from p2pledger.health.fhir.filing import Filing, enclosing_stays, is_retracted
from p2pledger.health.fhir.inheritance import identifiers_of
from p2pledger.health.fhir.patient_identity import PatientIdentity
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.errors import P2PLedgerError
from p2pledger.records.number_rows import ListedNumbers
from p2pledger.service.http.errors import Fault, RequestError

_TIME_SHARE = 0.25
"""The part of a request's remaining time that all its checks may take. The write itself needs the rest."""
_log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class MisfiledRecords:
    """Checks the records of one request."""

    stored: UnfilteredRecords
    written: Mapping[str | None, ExtractedResource]
    """The Patient resources that the same request creates or updates."""
    visits: Mapping[str, ExtractedResource]
    """The visits that the request writes or may refer to, by their id or temporary id."""
    _read: dict[str, list[ExtractedResource]] = field(default_factory=dict)
    _found: dict[tuple[str, str], list[ExtractedResource]] = field(default_factory=dict)

    async def check(self, patient: str, item: ExtractedResource, earlier: ExtractedResource | None) -> None:
        """Raise OTHERS_NUMBER or OTHERS_VISIT. A lookup that fails proves nothing, and must not stop a result."""
        filing = Filing.of(item.resource, None if earlier is None else earlier.resource)
        if not filing.numbers and not filing.visit:
            return
        try:
            with waiting_for(MisfiledRecords, _TIME_SHARE * (trio.current_effective_deadline() - trio.current_time())):
                fault = await self._fault(patient, filing)
        except (RequestError, P2PLedgerError, trio.TooSlowError) as error:
            _log.warning("filing_not_checked", reason=str(error) or "no answer in time")
            return
        if fault is not None:
            raise RequestError(fault)

    async def _fault(self, patient: str, filing: Filing) -> Fault | None:
        for number in sorted(filing.numbers):
            if holders := await self._other_holders(patient, number):
                self.stored.note(holders[:1])
                return OTHERS_NUMBER
        if visits := await self._others_visits(patient, filing):
            self.stored.note(one for one in visits[:1] if one not in self.visits.values())
            return OTHERS_VISIT
        return None

    async def _other_holders(self, patient: str, number: tuple[str, str]) -> list[ExtractedResource]:
        """Return the Patients who now have a number, if it contradicts those of this patient."""
        known = [PatientIdentity.of_patient(one.data) for one in await self._patients(patient)]
        if is_placeholder(number[1]) or not PatientIdentity.of_numbers([number]).contradiction_among(known):
            return []
        found = await self._numbered("Patient", "|".join(number))
        active = (one for one in found if one.resource.get("active") is not False)
        others = (one for one in active if one.resource.get("id") != patient)
        return [one for one in others if number in ListedNumbers.in_vault(one.resource).identifiers]

    async def _others_visits(self, patient: str, filing: Filing) -> list[ExtractedResource]:
        """Return the visits that a record names, if they are other patients' and the writer may know of them."""
        visits = await self._visits_named(filing.visit or "")
        owners = {name for one in visits for name in self.stored.records.upstream.owners(one)}
        if not owners or patient in owners or any(re.search("[|/?]", one) for one in owners):
            return []  # A subject that is no id on this server could be anybody.
        if not owners.isdisjoint(await self.stored.charts(patient)):
            return []
        if filing.visit not in self.visits and not self.stored.query.is_source:
            hidden = await self.stored.hidden_among(visits)
            visits = [one for one in visits if one not in hidden]
        return [] if not visits or await self._may_share(patient, filing, visits[0]) else visits

    async def _visits_named(self, name: str) -> list[ExtractedResource]:
        if name in self.visits:
            return [self.visits[name]]
        if not re.fullmatch(r".+\|.+", name) or is_placeholder(name.partition("|")[2]):
            return []
        found = [one for one in self.visits.values() if name in identifiers_of(one.resource)]
        found += await self._numbered("Encounter", name)
        return [one for one in found if not is_retracted(one.resource)]

    async def _may_share(self, patient: str, filing: Filing, visit: ExtractedResource) -> bool:
        """Return whether the patient is a newborn, or has a stay that is part of this visit."""
        births = [PatientIdentity.of_patient(one.data).birth_date for one in await self._patients(patient)]
        if filing.is_of_newborn(births, self.stored.query.now_ms):
            return True
        stays = [one for one in self.visits.values() if patient in self.stored.records.upstream.owners(one)]
        stays += await self.stored.search("Encounter", (), patient)
        names = {filing.visit, visit.resource.get("id"), *identifiers_of(visit.resource)}
        return not names.isdisjoint(enclosing_stays(one.resource for one in stays))

    async def _numbered(self, kind: str, number: str) -> list[ExtractedResource]:
        if (kind, number) not in self._found:
            self._found[kind, number] = []  # A transaction does not repeat a search that has failed.
            found = await self.stored.search(kind, (("identifier", any_of([number])),), None)
            self._found[kind, number] = [one for one in found if number in identifiers_of(one.resource)]
        return self._found[kind, number]

    async def _patients(self, patient: str) -> list[ExtractedResource]:
        """Return a patient's resource as it is stored and as it is written, and those of her merged charts."""
        if patient not in self._read:
            upstream, charts = self.stored.records.upstream, await self.stored.charts(patient)
            stored = [one for name in charts for one in await read_if_exists(upstream, f"Patient/{name}")]
            self._read[patient] = [*stored, *(self.written[name] for name in charts if name in self.written)]
        return self._read[patient]
