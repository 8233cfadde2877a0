"""Look up staff, patients and the state that decides access to a chart, by asking the custodian service.

The gateway faces the network and has none of the organisation's keys. It checks that a caller is still on the staff
list once a minute, and within seconds if the list changes. While the custodian service is down, the last reply counts
for up to a day.
"""

from collections.abc import Awaitable, Callable, Hashable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from typing import Generic, TypeVar

import trio
from cachetools import LRUCache

from p2pledger.audit.disclosures import AccessStatement
from p2pledger.client.drafts import Draft
from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.client import CustodianClient, DescribedChart, StaffKind
from p2pledger.fhir.pcf import FOREVER_MS
from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.errors import DENIED, NOT_ENROLLED, SUSPENDED
from p2pledger.gateway.labels.handles import CompartmentHandles
from p2pledger.gateway.people.cached_directory import REPLY_TIMEOUT_S
from p2pledger.gateway.people.enrolment import Replies, UpstreamPatients, is_fhir_id
from p2pledger.gateway.people.naming import GatewayNaming
from p2pledger.gateway.people.reader_groups import GroupLookup, ReaderGroups
from p2pledger.gateway.people.staff_enrolment import EnrolmentCheck
from p2pledger.gateway.people.staff_keys import GATEWAY, StaffKeys
from p2pledger.gateway.precheck.chart import Chart
from p2pledger.gateway.precheck.policies import ChartPolicies
from p2pledger.gateway.precheck.requester import Cosigner
from p2pledger.gateway.single_flight import SingleFlight
from p2pledger.health import state_keys
from p2pledger.health.consent.contracts import Consent
from p2pledger.health.consent.evaluator import EvaluationContext, Reader
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.identity.directory import Organisation
from p2pledger.http.auth.tokens import Bearer
from p2pledger.http.errors import RequestError
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import Code, P2PLedgerError, Rejected
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.chart_index import ChartIndex
from p2pledger.vault.custodian_wire import IDENTIFIER_MAX, EnrolledReply
from p2pledger.wallet.keyring import PersonKeys

K = TypeVar("K", bound=Hashable)
V = TypeVar("V")
_CACHED_MS = 60_000
_REVISION_MS, _REVISION_RETRY_MS, _REVISION_TIMEOUT_S = 2_000, 5_000, 1.0
"""How soon to ask again whether the staff list has changed, after a reply and after none, and how long to wait."""
_CACHED_MAX, _STAFF_MAX = 10_000, 100_000
_SIGNED_FOR_MS = 23 * 3_600_000
"""How long a signed registration stays valid. As for accesses, the chain allows a day, but clocks differ."""
_NOBODY = bytes(16)
"""A dummy pid that no patient has."""

_NO_GROUPS = ReaderGroups(())


@dataclass(frozen=True, slots=True)
class Practitioner:
    """A member of the organisation's staff who has an account on the chain."""

    keys: PersonKeys
    reader: Reader
    is_waiting: bool = False
    """Whether the person's registration has yet to reach the chain, because the chain is unavailable."""
    groups: ReaderGroups = _NO_GROUPS
    """Whether the groups in `reader` are known, and whether the person is suspended."""

    def active(self) -> Reader:
        """Return `reader`, for a request that the chain does not decide. Raise SUSPENDED if the chain would refuse."""
        if self.groups.is_suspended:
            raise RequestError(SUSPENDED)
        return self.reader


class _ExpiringCache(Generic[K, V]):
    """A cache in which each value has its own expiry time, and concurrent misses share one lookup."""

    def __init__(self) -> None:
        self._values = LRUCache[K, tuple[int, V]](_CACHED_MAX)
        self._flights = SingleFlight()

    async def get(self, key: K, now_ms: int, ask: Callable[[], Awaitable[tuple[int, V]]]) -> V:
        """Return the cached value, or else call `ask`, which returns the expiry time and the value."""
        until_ms, value = self._values.get(key, (0, None))
        if until_ms > now_ms and value is not None:
            return value
        until_ms, found = await self._flights.run(key, ask)
        self._values[key] = until_ms, found
        return found


def _kind(caller: Bearer) -> StaffKind:
    return "service" if caller.is_service else "practitioner"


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
    ) -> None:
        """Start with any of the organisation's account keys. `people` is the identifier system of our FHIR ids."""
        self.custodian, self.ledger, self.enrolment, self.naming = custodian, ledger, enrolment, naming
        self._organisation_key, self._staff_keys, self.handles, self.people = (
            organisation_key,
            staff_keys,
            handles,
            people,
        )
        self._staff: _ExpiringCache[tuple[str, bytes], Practitioner] = _ExpiringCache()
        self._revisions: _ExpiringCache[None, bytes] = _ExpiringCache()
        self._revision = b""
        self._enrolments = LRUCache[str, EnrolledReply](_STAFF_MAX)
        self._groups = GroupLookup(custodian, _STAFF_MAX, REPLY_TIMEOUT_S)
        self._check = EnrolmentCheck(custodian, self._groups)
        self._patients: _ExpiringCache[tuple[bytes, str, str], tuple[bytes | None]] = _ExpiringCache()
        self._ordinary: _ExpiringCache[tuple[bytes, str, int, int], ChartIndex] = _ExpiringCache()

    # Staff

    async def member(self, caller: Bearer) -> Practitioner:
        """Return a caller's identity on the chain, registering it on first use. Raises NOT_ENROLLED or Unavailable."""
        if caller.subject == GATEWAY:  # That subject is reserved for the gateways themselves.
            raise RequestError(NOT_ENROLLED)
        now_ms = self.ledger.time.now_ms()
        revision = await self._revisions.get(None, now_ms, self._ask_revision)
        return await self._staff.get((caller.subject, revision), now_ms, lambda: self._look_up_member(caller))

    async def _ask_revision(self) -> tuple[int, bytes]:
        """Return when to ask again, and the staff list's revision: the last known one if the service does not say."""
        valid_ms = _REVISION_RETRY_MS
        with trio.move_on_after(_REVISION_TIMEOUT_S), suppress(P2PLedgerError):
            self._revision, valid_ms = await self.custodian.staff_revision() or self._revision, _REVISION_MS
        self._groups.is_service_down = valid_ms == _REVISION_RETRY_MS
        return self.ledger.time.now_ms() + valid_ms, self._revision

    async def reader(self, caller: Bearer) -> Practitioner:
        """Return the caller's keys for reading vaults. Raise DENIED for patients, whose keys the gateway never has."""
        if caller.is_patient:
            raise RequestError(DENIED)
        return await self.member(caller)

    async def key_names(self, issuer: str, subject: str) -> tuple[str, str]:
        """Return the issuer and the name from which the keys of an account's holder are derived."""
        if self.naming is None:
            return issuer, subject
        found = await self.naming.key_names(subject, self._revision)
        return found.issuer, found.subject

    async def _look_up_member(self, caller: Bearer) -> tuple[int, Practitioner]:
        """Ask the custodian service about a caller. Return when to ask again, and who the caller is on the chain."""
        subject, now_ms = caller.subject, self.ledger.time.now_ms()
        try:
            names = await self.key_names(caller.issuer, subject)
            keys = self._staff_keys.of(*names)
            enrol = partial(self.enrol, keys, subject, self._staff_keys.attestation(*names), _kind(caller))
            found = await self._check.current(subject, keys.did, self._enrolments.get(subject), enrol, now_ms)
        except Rejected as error:
            self._enrolments.pop(subject, None)
            self._check.outdated.discard(subject)
            if error.code is Code.E_ROLE:
                raise RequestError(NOT_ENROLLED) from error
            raise
        earlier, self._enrolments[subject] = self._enrolments.get(subject), found
        groups = await self._groups.of(subject, keys, found, earlier, now_ms)
        if subject in self._check.outdated:  # That leaves only emergency access, for which the service checks the list.
            groups = replace(groups, handles=None)
        reader = Reader(keys.did, keys.organisation, (found.role,), groups.handles or (), found.may_break_glass)
        valid_ms = _REVISION_RETRY_MS if groups.handles is None or groups.is_suspended else _CACHED_MS
        until_ms = min(found.until_ms, self.ledger.time.now_ms() + valid_ms)
        return until_ms, Practitioner(keys, reader, found.is_waiting, groups)

    async def enrol(
        self, keys: PersonKeys, subject: str, attestation: bytes, kind: StaffKind = "practitioner"
    ) -> EnrolledReply:
        """Register a person on the chain. Raises Rejected(E_ROLE) if they are not on the staff list."""
        expires_ms = self.ledger.time.now_ms() + _SIGNED_FOR_MS
        chain = self.ledger.founding.chain
        return await self.custodian.enrol(
            subject, keys, attestation, await self.organisation_key(), chain, expires_ms, kind
        )

    async def organisation_key(self) -> AccountKey:
        """Return the organisation's current account key, which may be rotated while the gateway runs."""
        with suppress(P2PLedgerError):  # Fall back on the last known key.
            data = await self.ledger.current(state_keys.organisation(self.custodian.organisation))
            if data is not None:
                self._organisation_key = decode(Organisation, data, limits.STATE_VALUE_BYTES_MAX).account
        return self._organisation_key

    def cosigner(self, subject: str) -> Cosigner:
        """Return the cosigner for emergency access, which is the organisation itself."""

        async def sign(draft: Draft, statement: AccessStatement | None) -> Draft:
            return await self.custodian.cosign_emergency(
                subject, draft, None if statement is None else statement.dump()
            )

        return Cosigner(self.organisation_key, sign)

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
        """Like `pid`, but for breaking the glass also find a patient whose enrolment is held after a restore."""
        pid = await self.pid(patient)
        if pid is None and purpose == "BTG" and self.enrolment is not None:
            return await self.enrolment.enrol_in_emergency(patient)
        return pid

    async def merged(self, patient: str, replies: Replies | None = None) -> tuple[str, ...]:
        """Follow a patient's links on the upstream server, and return the FHIR ids of their other records."""
        enrolled = None if self.enrolment is None else await self.enrolment.enrol(patient, replies)
        return () if enrolled is None else enrolled.merged

    async def links_found(self) -> int:
        """Return a number that grows whenever any Patient on the upstream server is seen with a new merge link."""
        return 0 if self.enrolment is None or self.enrolment.changes is None else await self.enrolment.changes.count()

    async def pid_at(self, organisation: bytes, system: str, patient: str) -> bytes | None:
        """Return the pid at a custodian of the patient with this identifier, or None if there is no such patient."""
        now_ms = self.ledger.time.now_ms()

        async def ask() -> tuple[int, tuple[bytes | None]]:
            found = await self.custodian.person(system, patient)
            if found is None or found[0] != organisation:
                return now_ms, (None,)  # This is not cached, because the patient may be enrolled at any moment.
            return now_ms + _CACHED_MS, (found[1],)

        return (await self._patients.get((organisation, system, patient), now_ms, ask))[0]

    async def patient(self, pid: bytes, purpose: str = "") -> str | None:
        """Return the id by which the upstream server knows a patient, as the reverse of `pid_for`."""
        found = await self.custodian.identifier(self.people, pid)
        return found if found is not None and await self.pid_for(found, purpose) == pid else None

    async def identifiers(self, token: str) -> tuple[tuple[str, str], ...]:
        """Return the (system, value) identifiers of the patient who has the given one, written `SYSTEM|VALUE`."""
        system, _, value = token.rpartition("|")
        if not value or len(value) > IDENTIFIER_MAX or len(system) > IDENTIFIER_MAX:
            return ()
        return await self.custodian.identifiers(system, value)

    async def chart(self, pid: bytes) -> Chart:
        """Return the state that currently decides access to a patient, according to the organisation's node."""
        return chart_from_reply(await self.custodian.chart(pid), self.ledger, self.custodian)

    async def chart_of(self, patient: str, purpose: str = "") -> tuple[bytes | None, Chart]:
        """Return `pid_for` and `chart` in one request, unless the patient has to be enrolled first."""
        found = await self.custodian.chart_of(self.people, patient)
        if found.pid is None and self.enrolment is not None and is_fhir_id(patient):
            await self.enrolment.enrol_at_first_sight(patient)
            found = await self.custodian.chart_of(self.people, patient)
            if found.pid is None and purpose == "BTG" and (pid := await self.enrolment.enrol_in_emergency(patient)):
                found = await self.custodian.chart(pid)
        return found.pid, chart_from_reply(found, self.ledger, self.custodian)

    async def index(
        self,
        pid: bytes,
        items: Sequence[ExtractedResource],
        consents: Sequence[Consent],
        labels: Sequence[Sequence[str]],
    ) -> ChartIndex:
        """Return the handles by which consents refer to these records, which have these labels."""
        return await self.handles.index(pid, items, consents, labels)

    async def ordinary(self, pid: bytes, resource_type: str) -> ChartIndex:
        """Return the index of an imaginary record of this type, without labels, such as any chart might have."""
        now = datetime.now(UTC)  # The record is dated this month, and its handles never change.

        async def ask() -> tuple[int, ChartIndex]:
            return FOREVER_MS, await self.handles.of_type(pid, resource_type)

        return await self._ordinary.get((pid, resource_type, now.year, now.month), self.ledger.time.now_ms(), ask)

    async def index_dummy_record(self, resource_type: str) -> None:
        """Make as many requests as `index` would, so that a missing record looks like a hidden one."""
        await self.handles.of_type(_NOBODY, resource_type)


def chart_from_reply(found: DescribedChart, ledger: LedgerClient, custodian: CustodianClient) -> Chart:
    """Build the state that decides access to a patient from the custodian service's reply."""
    policy = ledger.epochs.charters.newest.parameters.default_policy
    held, policies = found.held or PatientConsents(found.pid or _NOBODY, found.consents), None
    setting = EvaluationContext(policy, ledger.time.now_ms(), held.is_deceased)
    if held.has_policies:
        binds_every_basis = held.outage_rule is not None or held.has_conditional_restrictions
        policies = ChartPolicies(custodian.check_policies, held.conditional, binds_every_basis)
    chart = Chart.of(ledger.founding.chain, held, found.cards, setting, found.merged_names)
    return replace(chart, is_waiting=found.is_waiting, policies=policies, is_stale=found.is_stale)
