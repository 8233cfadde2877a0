"""Look up staff, patients and the state that decides access to a chart, by asking the custodian service.

The gateway faces the network and has none of the organisation's keys. `StaffReaders` and `Charts` do the lookups that
involve the copy of the state.
"""

from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime

import trio

from p2pledger.client.drafts import Draft
from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.patients.patient_ids import table_value
from p2pledger.custodian.reads.deciding_state import NOBODY
from p2pledger.gateway.errors import NO_PATIENT_KEY, NO_SERVICE
from p2pledger.gateway.labels.handles import CompartmentHandles
from p2pledger.gateway.labels.lookup import LabelLookup
from p2pledger.gateway.people.cached_directory import CachingCustodianClient
from p2pledger.gateway.people.charts import Charts
from p2pledger.gateway.people.enrolment import Replies, UpstreamPatients, entry_of, is_fhir_id
from p2pledger.gateway.people.expiring_cache import ExpiringCache
from p2pledger.gateway.people.merge_links import merge_links
from p2pledger.gateway.people.naming import GatewayNaming
from p2pledger.gateway.people.staff_keys import StaffKeys
from p2pledger.gateway.people.staff_readers import Practitioner, StaffReaders
from p2pledger.gateway.people.unrecorded_changes import UnrecordedChanges
from p2pledger.gateway.precheck.chart import Chart
from p2pledger.gateway.precheck.requester import Cosigner
from p2pledger.gateway.time_limits import time_left_s
from p2pledger.gateway.upstream.client import is_outage, responses_within
from p2pledger.gateway.upstream.notices import LINKS_UNKNOWN
from p2pledger.health.consent.contracts import Consent
from p2pledger.health.enrolment.contracts import PatientEnrol
from p2pledger.health.enrolment.status import status_of
from p2pledger.health.fhir.pcf import FOREVER_MS
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.errors import PeerFault, Unavailable
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.audit.disclosures import AccessStatement
from p2pledger.records.chart_index import ChartIndex
from p2pledger.records.judge.state_copy import StateCopy
from p2pledger.records.wholes import Whole
from p2pledger.records.wire.custodian_wire import IDENTIFIER_MAX, PID_SYSTEM
from p2pledger.records.wire.discovery_wire import SharedIdentity
from p2pledger.records.wire.enrolment_wire import DescribePatient, DescribePatientOf
from p2pledger.service.http.auth.tokens import Bearer
from p2pledger.service.http.errors import RequestError

_CACHED_MS = 60_000


class MemberDirectory:
    """The `PeopleDirectory` of a member's gateway, which caches the custodian service's replies briefly."""

    def __init__(
        self,
        custodian: CustodianClient,
        organisation_key: AccountKey,
        ledger: LedgerClient,
        staff_keys: StaffKeys,
        handles: CompartmentHandles,
        people: str,
        enrolment: UpstreamPatients | None = None,
        naming: GatewayNaming | None = None,
        copy: StateCopy | None = None,
    ) -> None:
        """Start with any of the organisation's account keys. `people` is the identifier system of our FHIR ids."""
        self.custodian, self.ledger, self.enrolment, self.naming = custodian, ledger, enrolment, naming
        self.handles, self.people, self.copy = handles, people, copy
        self.staff = StaffReaders(custodian, organisation_key, ledger, staff_keys, naming, copy)
        self.unrecorded = UnrecordedChanges() if enrolment is None else enrolment.unrecorded
        self._charts = Charts(custodian, ledger, copy, self.unrecorded)
        self._patients: ExpiringCache[tuple[bytes, str, str], tuple[bytes | None]] = ExpiringCache()
        self._ordinary: ExpiringCache[tuple[bytes, str, int, int], ChartIndex] = ExpiringCache()
        self._suspected = set[str]()
        """The patients with a sign of a further duplicate, until their links can be followed again."""

    # Staff

    async def member(self, caller: Bearer) -> Practitioner:
        """Return a caller's identity on the chain, registering it on first use. Raises NOT_ENROLLED or Unavailable."""
        return await self.staff.member(caller)

    async def reader(self, caller: Bearer) -> Practitioner:
        """Return the caller's keys for reading vaults. Refuse patients, whose keys the gateway never has."""
        if caller.is_patient:
            raise RequestError(NO_PATIENT_KEY)
        return await self.member(caller)

    def cosigner(self, subject: str) -> Cosigner:
        """Return the cosigner for emergency access, which is the organisation itself."""

        async def sign(draft: Draft, statement: AccessStatement | None) -> Draft:
            return await self.custodian.cosign_emergency(
                subject, draft, None if statement is None else statement.dump()
            )

        return Cosigner(self.staff.organisation_key, sign)

    # Patients

    async def pid(self, patient: str) -> bytes | None:
        """Return the pid for one of our FHIR ids, enrolling the patient at first sight.

        None if there is no such patient.
        """
        known = await self.pid_at(self.custodian.organisation, self.people, patient)
        if known is not None or self.enrolment is None:
            return known
        enrolled = await self.enrolment.enrol_at_first_sight(patient)
        return None if enrolled is None else enrolled.pid

    async def pid_for(self, patient: str, purpose: str) -> bytes | None:
        """Like `pid`, but for breaking the glass also find a patient whose enrolment has to wait."""
        if purpose != "BTG" or self.enrolment is None:
            return await self.pid(patient)
        known = await self.pid_at(self.custodian.organisation, self.people, patient)
        return known or await self._enrol_in_emergency(self.enrolment, patient)

    async def _enrol_in_emergency(self, enrolment: UpstreamPatients, patient: str) -> bytes | None:
        enrolment = replace(enrolment, seen=[])
        try:
            return await enrolment.enrol_in_emergency(patient)
        except RequestError as failure:
            if not is_outage(failure):
                raise
            return await self._enrol_without_search(enrolment, patient, failure)

    async def _enrol_without_search(
        self, enrolment: UpstreamPatients, patient: str, failure: RequestError
    ) -> bytes | None:
        """Enrol an emergency's patient by her own Patient, after the search for her duplicates has failed.

        Return None if there is no such Patient. Raise the search's failure if her Patient is refused, or at any sign of
        a duplicate, who may have forbidden emergency access.
        """
        if patient in self._suspected:
            raise failure
        with responses_within(time_left_s() / 4):
            if (item := await enrolment.read(patient)) is None:
                if enrolment.seen or not await enrolment.is_absent(patient):
                    raise failure
                return None
            entry = entry_of(item, enrolment.upstream.base)
            if merge_links(item) or await enrolment.suspects_new_link([patient], entry.identifiers):
                self._suspected.add(patient)
                raise failure
        if (pid := await enrolment.enrol_alone_in_emergency(entry)) is None:
            raise failure
        return pid

    async def merged(self, patient: str, replies: Replies | None = None) -> tuple[str, ...]:
        """Follow a patient's links on the upstream server, and return the FHIR ids of their other records."""
        enrolled = None if self.enrolment is None else await self.enrolment.enrol_for_read(patient, replies)
        self._suspected.discard(patient)
        return () if enrolled is None else enrolled.merged

    async def merged_in_emergency(
        self, patient: str, recorded: dict[str, tuple[str, ...]]
    ) -> tuple[tuple[str, ...], list[str]]:
        """Return what `merged` does, or the recorded merges and a warning if the server fails for Patients.

        The failure stands if there is any sign of a further duplicate, who may have forbidden emergency access.
        `recorded` keeps the recorded merges for the request's later searches.
        """
        if self.enrolment is None:
            return (), []
        if patient in recorded:
            return recorded[patient], [LINKS_UNKNOWN]
        pid = await self.pid_at(self.custodian.organisation, self.people, patient)
        if patient in self._suspected:
            return await self.merged(patient), []
        enrolment = replace(self.enrolment, seen=[])
        try:
            with responses_within(time_left_s() / 2):
                enrolled = await enrolment.enrol_for_read(patient)
        except RequestError as failure:
            if not is_outage(failure):
                raise
            if (pid := pid or await self._enrol_without_search(enrolment, patient, failure)) is None:
                return (), []
            merged = await self._recorded_merges(pid)
            names = [x for one in (pid, *merged) for x in await self.custodian.identifiers(PID_SYSTEM, one.hex())]
            others = tuple(merged.values())
            with responses_within(time_left_s() / (8 + len(others))):
                if await enrolment.suspects_new_link((patient, *others), names):
                    self._suspected.add(patient)
                    raise
            recorded[patient] = others
            return others, [LINKS_UNKNOWN]
        return () if enrolled is None else enrolled.merged, []

    async def separated(self, chart: Chart) -> tuple[str, ...]:
        """Return the FHIR ids of the identities that were once merged with a chart. Most charts cost no request."""
        return (*filter(None, [await self._charts.id_in(self.people, pid) for pid in chart.separated]),)

    async def hidden_by_separated(self, chart: Chart) -> dict[bytes, Whole]:
        """Return by pid the visits and records that a chart's former duplicates hide from anybody."""
        found = {pid: Whole.excluded_by(await self._charts.scopes_of(pid)) for pid in chart.separated}
        return {pid: hidden for pid, hidden in found.items() if hidden}

    async def _recorded_merges(self, pid: bytes) -> dict[bytes, str]:
        """Return by pid the FHIR ids of the identities that the chain has merged with this one."""
        chart = await self.chart(pid)
        pids = {one.pid for one in chart.held.identities} - {one.pid for one in chart.judge.unconfirmed}
        ids = {one: await self.custodian.identifier(self.people, one) for one in sorted(pids - {pid})}
        ours = self.custodian.organisation
        return {one: name for one, name in ids.items() if name and await self.pid_at(ours, self.people, name) == one}

    async def links_found(self) -> int:
        """Return a number that grows whenever any Patient is seen with a new merge link, or is recorded late."""
        changes = None if self.enrolment is None else self.enrolment.changes
        return (0 if changes is None else await changes.count()) + self.unrecorded.recorded

    async def pid_at(self, organisation: bytes, system: str, patient: str) -> bytes | None:
        """Return the pid at a custodian of the patient with this identifier, or None if there is no such patient."""
        now_ms = self.ledger.time.now_ms()

        async def ask() -> tuple[int, tuple[bytes | None]]:
            found = await self.custodian.person(system, table_value(patient))
            if found is None or found[0] != organisation:
                return now_ms, (None,)  # This is not cached, because the patient may be enrolled at any moment.
            return now_ms + _CACHED_MS, (found[1],)

        return (await self._patients.get((organisation, system, patient), now_ms, ask))[0]

    async def patient(self, pid: bytes, purpose: str = "") -> str | None:
        """Return the id by which the upstream server knows a patient, as the reverse of `pid_for`.

        An admission gives her a pid before any request has named her Patient, which is then found by her numbers.
        """
        found = await self.custodian.identifier(self.people, pid)
        if found is None and self.enrolment is not None:
            for entry in await self.enrolment.with_identifiers(await self.custodian.identifiers(PID_SYSTEM, pid.hex())):
                await self.enrolment.enrol_at_first_sight(entry.id)
                found = await self.custodian.identifier(self.people, pid)
        return found if found is not None and await self.pid_for(found, purpose) == pid else None

    async def require_complete_table(self) -> None:
        """Raise NO_SERVICE while a restore has lost patients' ids, so that finding nobody proves nothing."""
        if await self.lacks_patients():
            raise RequestError(NO_SERVICE, "after a restore, the identifier table lacks patients")

    async def lacks_patients(self) -> bool:
        """Return whether a restore has lost the ids of patients who have not been accounted for since."""
        return (await self.custodian.enrol_for_read(self.people, (), 0)).is_incomplete

    async def identifiers(self, token: str) -> tuple[tuple[str, str], ...]:
        """Return the (system, value) identifiers of the patient who has the given one, written `SYSTEM|VALUE`."""
        identifier = _identifier_in(token)
        return () if identifier is None else await self.custodian.identifiers(*identifier)

    async def holders(self, token: str) -> Sequence[Sequence[str]]:
        """Return our FHIR ids of each patient who has an identifier, including those of her merged charts."""
        if (identifier := _identifier_in(token)) is None:
            return ()
        found = await self.custodian.holders(*identifier, self.people)
        if found.unnamed and self.enrolment is not None:  # Her Patient may list only an earlier number.
            await self.enrolment.enrol_by_identifiers(found.unnamed)
            found = await self.custodian.holders(*identifier, self.people)
        return found.patients

    async def chart(self, pid: bytes, linked: Sequence[bytes] = ()) -> Chart:
        """Return the state that decides access to a patient now. `linked` has duplicates that may not be recorded."""
        return await self._charts.of(pid, linked)

    async def chart_of(self, patient: str, purpose: str = "") -> tuple[bytes | None, Chart]:
        """Return `pid_for` and `chart` in one request, unless the patient has to be enrolled first."""
        try:
            pid, chart = await self._charts.find(DescribePatientOf(self.people, table_value(patient)))
        except Unavailable, PeerFault:  # A search has cached the chart's names under its pid.
            if (pid := self._cached_pid(table_value(patient))) is None:
                raise
            return pid, await self.chart(pid)
        if pid is None and self.enrolment is not None and is_fhir_id(patient):
            if purpose != "BTG":
                await self.enrolment.enrol_at_first_sight(patient)
            elif found := await self._enrol_in_emergency(self.enrolment, patient):
                return await self._charts.find(DescribePatient(found))
            return await self._charts.find(DescribePatientOf(self.people, table_value(patient)))
        return pid, chart

    def known_merges(self, patient: str) -> frozenset[bytes]:
        """Return the pids that the copy of the state merges with a recently opened chart, without asking anybody."""
        pid, state = self._cached_pid(table_value(patient)), None if self.copy is None else self.copy.view()
        return frozenset(() if pid is None or state is None else (one.pid for one in status_of(pid, state).merged))

    async def shared_identity(
        self, pid: bytes, systems: tuple[str, ...], on_server: tuple[tuple[str, str], ...] | None, is_alone: bool
    ) -> SharedIdentity:
        """Return what other members find a patient by. Raise Unavailable if a cached reply predates a separation."""
        custodian, began_s = self.custodian, trio.current_time()
        reply = await custodian.identity(pid, systems, on_server, is_alone)
        is_cached = isinstance(custodian, CachingCustodianClient) and custodian.cache.has_fallen_back(began_s)
        if is_cached and reply.merged and self.copy is not None and self.ledger.epochs.can(PatientEnrol):
            state = self.copy.view()
            if state is not None and not {*reply.merged} <= {one.pid for one in status_of(pid, state).merged}:
                raise Unavailable("a merge has been undone since the vault service last answered")
        return reply.identity

    def _cached_pid(self, patient: str) -> bytes | None:
        custodian = self.custodian
        return custodian.cached_pid(self.people, patient) if isinstance(custodian, CachingCustodianClient) else None

    async def require_service(self, since_s: float) -> None:
        """Raise Unavailable or PeerFault if cached names may have covered up an outage since this time."""
        if isinstance(self.custodian, CachingCustodianClient):
            await self.custodian.require_answering(since_s)

    async def index(
        self,
        pid: bytes,
        items: Sequence[ExtractedResource],
        consents: Sequence[Consent],
        labels: Sequence[Sequence[str]],
        lookup: LabelLookup | None = None,
    ) -> ChartIndex:
        """Return the handles by which consents refer to these records, which have these labels."""
        return await self.handles.index(pid, items, consents, labels, lookup)

    async def ordinary(self, pid: bytes, resource_type: str) -> ChartIndex:
        """Return the index of an imaginary record of this type, without labels, such as any chart might have."""
        now = datetime.now(UTC)  # The record is dated this month, and its handles never change.

        async def ask() -> tuple[int, ChartIndex]:
            return FOREVER_MS, await self.handles.of_type(pid, resource_type)

        return await self._ordinary.get((pid, resource_type, now.year, now.month), self.ledger.time.now_ms(), ask)

    async def index_dummy_record(self, resource_type: str) -> None:
        """Make as many requests as `index` would, so that a missing record looks like a hidden one."""
        await self.handles.of_type(NOBODY, resource_type)


def _identifier_in(token: str) -> tuple[str, str] | None:
    """Parse `SYSTEM|VALUE` or a bare value. Return None if no patient can have this identifier."""
    system, _, value = token.rpartition("|")
    is_possible = 0 < len(value) <= IDENTIFIER_MAX and len(system) <= IDENTIFIER_MAX and system != PID_SYSTEM
    return (system, value) if is_possible else None
