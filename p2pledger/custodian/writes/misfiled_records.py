"""Refuse a gateway's record whose patient number or visit is certainly another patient's in the vault.

A visit counts only if its id has a UUID or a hash. Any other id may also be that of her own visit on another server,
which has yet to arrive, and a writer could guess it to find a hidden visit.
"""

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

import structlog

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.ingest.cda_patients import stored_records
from p2pledger.custodian.patients.details import is_placeholder
from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows
from p2pledger.custodian.reads.record_ids import RecordIds
from p2pledger.custodian.service.database import Tables
from p2pledger.health.fhir.authorship import is_written_by_patient
from p2pledger.health.fhir.filing import Filing, enclosing_stays
from p2pledger.health.fhir.identity import is_globally_unique, is_server_id
from p2pledger.health.fhir.patient_identity import PatientIdentity
from p2pledger.health.fhir.spans import ExtractedResource, Resource
from p2pledger.health.records.commitments import FHIR_JSON, RecordRef
from p2pledger.primitives.errors import Code, Rejected, StoreError, Unavailable
from p2pledger.records.number_rows import ListedNumbers
from p2pledger.records.vault import Vault
from p2pledger.records.wire.custodian_wire import NUMBER_OF_ANOTHER, VISIT_OF_ANOTHER
from p2pledger.wallet.keyring import Custodian

_Arriving = Mapping[bytes, Sequence[ExtractedResource]]
"""The records of one request, by pid."""
_log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class MisfiledRecords:
    """The check for one vault. All methods block, and raise Rejected(E_FHIR_INVALID)."""

    vault: Vault
    tables: Tables
    custodian: Custodian
    ids: RecordIds
    ledger: Callable[[], LedgerClient]

    def check_new(self, arriving: _Arriving) -> None:
        """Check new records, except a patient's own, because a refusal would tell her who else is a patient."""
        for pid, items in arriving.items():
            self._check(pid, [Filing.of(x.resource) for x in items if not is_written_by_patient(x.resource)], arriving)

    def check_revised(self, pid: bytes, item: ExtractedResource, earlier: RecordRef) -> None:
        """Check what a new version states and the earlier one does not."""
        manifest = self.vault.manifest(earlier.batch_id)
        entry, filing = manifest.entry(earlier.index), Filing.of(item.resource)
        if (filing.numbers or filing.visit) and entry.media_type == FHIR_JSON:
            filing = Filing.of(item.resource, json.loads(self.vault.open_entry(manifest, entry)))
        self._check(pid, [filing], {})

    def _check(self, pid: bytes, filings: Sequence[Filing], arriving: _Arriving) -> None:
        try:
            reason = self._contradiction(pid, filings, arriving)
        except (Unavailable, StoreError, Rejected) as error:  # A failed lookup must not stop a result.
            _log.warning("filing_not_checked", reason=str(error))
            return
        if reason is not None:
            raise Rejected(Code.E_FHIR_INVALID, reason)

    def _contradiction(self, pid: bytes, filings: Sequence[Filing], arriving: _Arriving) -> str | None:
        numbers = {number for one in filings for number in one.numbers if not is_placeholder(number[1])}
        visits = {x.visit for x in filings if x.visit and is_server_id(x.visit) and is_globally_unique(x.visit)}
        if not numbers and not visits:
            return None
        with self.tables.reading() as rows:
            patients = EnrolmentRows(rows, self.custodian)
            charts = [pid, *patients.merges.group(pid)]
            births = [patients.details.of(one).born for one in charts]
        if any(self._is_others_number(charts, one, arriving) for one in numbers):
            return NUMBER_OF_ANOTHER
        if not (foreign := self._others_visits(charts, visits, arriving)):
            return None
        births += [str(one.get("birthDate")) for one in self._records(charts, "Patient", arriving)]
        now_ms = self.ledger().time.now_ms()
        is_misfiled = any(one.visit in foreign and not one.is_of_newborn(births, now_ms) for one in filings)
        return VISIT_OF_ANOTHER if is_misfiled else None

    def _is_others_number(self, charts: Sequence[bytes], number: tuple[str, str], arriving: _Arriving) -> bool:
        """Return whether a number contradicts those of these merged charts, and somebody else has it now."""
        with self.tables.reading() as rows:
            patients = EnrolmentRows(rows, self.custodian)
            holders = {pid for _, pid in patients.holders_of_value(number[1], number[0].removesuffix("/"))}
            known = [*map(PatientIdentity.of_numbers, patients.index.entered(charts).values())]
        if not holders or not holders.isdisjoint(charts):
            return False
        known += map(PatientIdentity.of_resource, self._records(charts, "Patient", arriving))
        stated = PatientIdentity.of_numbers([number])
        return bool(stated.contradiction_among(known)) and not all(self._has_given_up(x, number) for x in holders)

    def _has_given_up(self, pid: bytes, number: tuple[str, str]) -> bool:
        """Return whether a Patient resource has replaced a number, which the identifier table does not forget."""
        stated, resources = PatientIdentity.of_numbers([number]), self._records([pid], "Patient", {})
        current = [PatientIdentity.of_numbers(ListedNumbers.in_vault(one).identifiers) for one in resources]
        return stated.contradiction_among(current) is not None or any(one.get("active") is False for one in resources)

    def _others_visits(self, charts: Sequence[bytes], visits: set[str], arriving: _Arriving) -> set[str]:
        """Return the visits that are in another chart, unless one of the patient's stays is part of them."""
        beside = (one for pid, items in arriving.items() if pid not in charts for one in items)
        foreign = visits & {str(one.resource.get("id")) for one in beside if one.resource_type == "Encounter"}
        foreign |= self.ids.outside_of(charts, "Encounter", visits) if visits else set()
        stays = self._records(charts, "Encounter", arriving) if foreign else []
        return foreign - {str(one.get("id")) for one in stays} - enclosing_stays(stays)

    def _records(self, charts: Sequence[bytes], kind: str, arriving: _Arriving) -> list[Resource]:
        stored = (json.loads(one) for pid in charts for one in stored_records(self.vault, pid, kind))
        return [
            *stored,
            *(one.resource for pid in charts for one in arriving.get(pid, ()) if one.resource_type == kind),
        ]
