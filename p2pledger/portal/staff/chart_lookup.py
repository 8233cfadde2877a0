"""Find a practitioner's patient by number or name, and read from the organisation's FHIR gateway on their behalf.

`chart_locator.py` finds the same patient at other hospitals, and `record_requests.py` requests records in vaults.
"""

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Annotated, Any, Literal

import msgspec
import trio
from msgspec import Meta
from msgspec.structs import replace

from p2pledger.custodian.consents.cards import Cards
from p2pledger.custodian.patients.directory import TypedNumber
from p2pledger.custodian.patients.index import PeopleTable
from p2pledger.custodian.patients.name_search import search_words
from p2pledger.custodian.patients.patient_ids import patient_id
from p2pledger.custodian.reads.coverage import CoverageQuery
from p2pledger.custodian.reads.deciding_state import own_row
from p2pledger.custodian.reads.duplicates import own_duplicates
from p2pledger.health import state_keys
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.identity.directory import Identity, Organisation
from p2pledger.portal.gateway_client import PortalGateway, UnknownRequest
from p2pledger.portal.staff.confirmation_rows import Confirmation
from p2pledger.portal.staff.confirmations import require_patient
from p2pledger.portal.staff.cosigners import Cosigners
from p2pledger.portal.staff.errors import Outage
from p2pledger.portal.staff.patient_names import PatientNames, begins, identifies
from p2pledger.portal.staff.record_requests import REASON_CHARACTERS_MAX, RecordRequests
from p2pledger.portal.staff.search_log import SearchLog
from p2pledger.portal.staff.sign_in import SignedIn
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import Code, InvalidInput, Rejected, StoreError
from p2pledger.primitives.ids import AccountKey
from p2pledger.primitives.limits import STATE_VALUE_BYTES_MAX
from p2pledger.records.vault_service import is_damage
from p2pledger.records.wire.summary_wire import Coverage
from p2pledger.service.http.client import RESPONSE_BYTES_MAX
from p2pledger.service.http.portal_wire import (
    ENROL_TARGET,
    PEOPLE_TARGET,
    READER_TARGET,
    SOURCES_TARGET,
    CosignedPortalRead,
    PortalAnswer,
    PortalColleague,
    PortalRead,
    PortalStaff,
    Target,
)

MATCHES_MAX = 20
_CANDIDATES_MAX = 200
"""The most patients whose consents are checked in one search."""
_SEARCH_LETTERS_MIN = 2
_NAME = re.compile(r"^\D*$|[^\W\d]{3}[\s,]|[\s,][^\W\d]{3}")
"""Text without a digit, or with a word of its own."""
_MEMBERS_S = 2.0
_GATEWAY_S = 15.0
"""How long our own gateway may keep the other sources of a chart waiting."""


class ChartCall(msgspec.Struct, frozen=True, kw_only=True):
    """The fields of every request about a chart: the key of the practitioner's device, the purpose and the reason."""

    account: Annotated[str, Meta(pattern=r"^[0-9a-f]{64}\Z")]
    purpose: Purpose
    reason: Annotated[str, Meta(max_length=REASON_CHARACTERS_MAX)] | None
    confirmation: str | None = None
    """The id of a colleague's confirmation."""

    @property
    def key(self) -> AccountKey:
        return AccountKey(bytes.fromhex(self.account))


class FindCall(ChartCall, frozen=True):
    """A search by number, id, or name and date of birth."""

    text: Annotated[str, Meta(min_length=1, max_length=1024)]


class GatewayCall(ChartCall, frozen=True):
    """A read or search at the gateway."""

    target: Target


class ChartPlace(msgspec.Struct, rename="camel"):
    """Where one hospital keeps a patient's chart, or why none can be read there."""

    hospital: str
    pid: str | None = None
    absence: Literal["none", "doubtful", "unlinked", "unconnected", "closed"] | None = None
    """The reason why the patient's id at this hospital is unknown. `none` and `doubtful` are the hospital's answers, as
    in `ChartFound`. The other two mean that the hospital was not asked: `unlinked` because the patient has no
    identifier that both hospitals use, and `unconnected` because this server does not have the hospital's address.
    `closed` stands for a duplicate of which the reader may see nothing."""
    is_in_vault: bool = True
    gateway: Literal["own", "member", "unconnected", "silent"] | None = None
    """Set if the hospital's FHIR server may have records. It is `unconnected` if this server cannot ask for them,
    and `silent` if our own gateway does not answer."""
    fhir_id: str | None = None
    """The patient's id at our own gateway."""
    merged: list[str] = msgspec.field(default_factory=list)
    """The other members whose records our own gateway adds."""
    coverage: dict[str, Coverage] = msgspec.field(default_factory=dict)
    need: object = None
    """For a gateway: the `SignatureNeed`, if the reader needs a second signature."""
    number: str | None = None
    patient: dict[str, Any] | None = None
    has_offline_note: bool = False
    """In an emergency: whether our organisation has an emergency summary of this patient."""
    duplicates: list[str] = msgspec.field(default_factory=list)
    """The pids that the hospital has merged with this one. The browser locates and reads each of them too."""
    duplicates_with_notes: list[str] = msgspec.field(default_factory=list)
    """Those of them for which `has_offline_note` holds, so that their notes open even if they cannot be located."""


@dataclass(frozen=True, slots=True)
class ChartLookup:
    """Finds patients and reads from the gateway. Its methods raise InvalidInput, Unavailable and StoreError."""

    requests: RecordRequests
    names: PatientNames
    gateway: PortalGateway | None
    member_gateways: Mapping[bytes, PortalGateway] = field(default_factory=dict)
    """The gateways of other members, by their ids."""

    async def prepare(self) -> None:
        """Build the name index before the first search needs it."""
        with suppress(StoreError):  # Each search tries again, and reports the failure.
            await self.names.refresh()

    async def find(self, person: SignedIn, call: FindCall) -> dict[str, Any]:
        """Return the patient who has this number or id, or else those who share the number or match this name."""
        await self.requests.require_entitled(person, call.key, call.purpose, call.reason)
        try:
            with trio.fail_after(_GATEWAY_S):
                system = await self._gateway_system(person, call)
            pids, is_silent = await self._by_number(call.text), False
        except Outage, trio.TooSlowError:  # The other sources still open.
            system, pids, is_silent = None, await self._enrolled_as(call.text), True
        patient = await self.requests.employer.identity(pids[0]) if len(pids) == 1 else None
        log = SearchLog(self.requests.employer)
        if patient is None or patient.kind != "patient":
            if call.purpose == "BTG":
                await log.require_within_limit(person, call.text)
            found = await (self._among(call, pids) if len(pids) > 1 else self._by_name(call))
            await self._log_search(person, call, [bytes.fromhex(one["key"]) for one in found["matches"]])
            if call.purpose == "BTG":  # The browser may go on to ask them for a stranger.
                found["hospitals"] = await self._hospitals(self.requests.employer.wallet().organisation)
            return {"exact": None, "gatewaySystem": system, "isGatewaySilent": is_silent, **found}
        await self._log_search(person, call, [patient.did])
        place = await self.locate(person, call, patient)
        if call.purpose == "BTG" and place.patient and not await log.count_emergency(person, call.text):
            place.patient = None  # The chart still opens and names her, but that is an access, which gets a review.
        return {
            "exact": msgspec.to_builtins(place),
            "hospitals": await self._hospitals(patient.organisation),
            "gatewaySystem": system,
            "matches": [],
            "isComplete": True,
        }

    async def locate(self, person: SignedIn, call: ChartCall, patient: Identity) -> ChartPlace:
        """Return what this server knows by itself about where a patient's chart is.

        For our own patients that is everything, including the name if the reader may see any of the chart.
        """
        pid, employer, confirmation = patient.did, self.requests.employer, await self._confirmation(person, call)
        if confirmation is not None:
            require_patient(confirmation, pid)
        place = ChartPlace(patient.organisation.hex(), pid.hex())
        place.has_offline_note = call.purpose == "BTG" and await self.requests.notes.has(pid)
        if patient.organisation != employer.wallet().organisation:
            return place
        place.coverage = await self.query(call, None if confirmation is None else confirmation.signer).of(pid)
        for other in await own_duplicates(employer.ledger(), employer.tables, pid):
            # A reader who may see neither chart does not learn of the merge.
            if covers_any(place.coverage) or covers_any(await self.query(call).of(other)):
                place.duplicates.append(other.hex())
                if call.purpose == "BTG" and await self.requests.notes.has(other):
                    place.duplicates_with_notes.append(other.hex())
        if covers_any(place.coverage):
            place.number, place.patient = await self._number(pid), await self._describe(call, pid) or None
        try:
            with trio.fail_after(_GATEWAY_S):
                return await self._with_gateway(person, call, patient, replace(place))
        except Outage, trio.TooSlowError:
            is_in_vault = place.has_offline_note or await self.names.has_records(pid)
            return replace(place, gateway="silent", is_in_vault=is_in_vault)

    async def _with_gateway(
        self, person: SignedIn, call: ChartCall, patient: Identity, place: ChartPlace
    ) -> ChartPlace:
        """Add what our own gateway has of a patient's chart."""
        pid, system = patient.did, await self._gateway_system(person, call)
        place.fhir_id = None if system is None else await self._identifier(system, pid)
        if system is not None and place.fhir_id is None:  # She may have been admitted, and never been read since.
            with suppress(UnknownRequest):
                await self._send(person, call, ENROL_TARGET + pid.hex())
            place.fhir_id = await self._identifier(system, pid)
        if place.fhir_id is not None:
            merged = await self._merged_members(person, call)
            place.merged = [one.hex() for one in merged if one != patient.organisation]
            has_more = patient.organisation not in merged and await self.names.has_records(pid)
            place.gateway, place.is_in_vault = "own", has_more or place.has_offline_note
            place.need = None if call.confirmation else await self._need(person, call, pid)
            place.coverage = await self._coverage_at_gateway(person, call, pid, place.coverage)
        return place

    async def read(self, person: SignedIn, call: GatewayCall) -> bytes:
        """Return the gateway's encoded `PortalAnswer`. The gateway applies the consents and logs the access."""
        await self.requests.require_entitled(person, call.key, call.purpose, call.reason)
        confirmation = await self._confirmation(person, call)
        colleague = None if confirmation is None else await self._colleague(person, call, confirmation)
        return await self._send(person, call, call.target, colleague)

    async def place_of(self, pid: bytes) -> tuple[str, str | None]:
        """Return the name of a patient's hospital, and the patient's number in our table if there is one."""
        employer = self.requests.employer
        patient = await employer.patient(pid.hex())
        return await self._name_of(patient.organisation), await self._number(pid)

    async def _confirmation(self, person: SignedIn, call: ChartCall) -> Confirmation | None:
        if call.confirmation is None:
            return None
        return await self.requests.confirmations.require_confirmed(call.confirmation, person, call.key, call.purpose)

    async def _colleague(self, person: SignedIn, call: ChartCall, confirmation: Confirmation) -> PortalColleague:
        """Describe a confirmation to the gateway, which then shows no other patient's records."""
        system = await self._gateway_system(person, call)
        patient = None if system is None else await self._identifier(system, confirmation.wanted.pid)
        if patient is None:
            raise Rejected(Code.E_COSIGNERS, "your colleague has confirmed this for a patient whom the gateway lacks")
        return PortalColleague(confirmation.colleague, patient, confirmation.second_factor_s)

    async def _need(self, person: SignedIn, call: ChartCall, pid: bytes) -> object:
        cosigners = Cosigners(self.requests.employer, self.requests.devices)
        return msgspec.to_builtins(await cosigners.need(person, pid, partial(self.query(call).cosigners, pid)))

    async def _log_search(self, person: SignedIn, call: FindCall, pids: list[bytes]) -> None:
        await SearchLog(self.requests.employer).add(person, call.text, pids, is_emergency=call.purpose == "BTG")

    async def _coverage_at_gateway(
        self, person: SignedIn, call: ChartCall, pid: bytes, device_coverage: dict[str, Coverage]
    ) -> dict[str, Coverage]:
        """Lower the device's coverage where the gateway, which has its own key and role limits, would show less."""
        if "full" not in device_coverage.values():
            return device_coverage
        answer = decode(PortalAnswer, await self._send(person, call, READER_TARGET), RESPONSE_BYTES_MAX)
        there = await self.query(replace(call, account=answer.body.hex())).of(pid) if answer.status == 200 else {}
        return {
            name: "limited" if level == "full" and there.get(name) != "full" else level
            for name, level in device_coverage.items()
        }

    async def _merged_members(self, person: SignedIn, call: ChartCall) -> tuple[bytes, ...]:
        """Return the members whose records our gateway adds to a chart."""
        try:
            answer = decode(PortalAnswer, await self._send(person, call, SOURCES_TARGET), RESPONSE_BYTES_MAX)
        except UnknownRequest:
            return ()
        return decode(tuple[bytes, ...], answer.body, RESPONSE_BYTES_MAX)

    async def _hospitals(self, custodian: bytes) -> list[dict[str, str]]:
        """Return every organisation that may keep records, whether or not this server can reach it."""
        ledger = self.requests.employer.ledger()
        known: dict[bytes, tuple[str, str]] = {
            one: (name, "hospital") for one, name in ledger.epochs.later_names.items()
        }
        known |= {card.organisation: (card.name, card.kind) for card in ledger.founding.genesis.cards}
        with trio.move_on_after(_MEMBERS_S):  # Nodes that hang must not delay an emergency.
            known = await ledger.organisations()
        known.setdefault(custodian, (custodian.hex(), "hospital"))
        connected = {custodian, *self.requests.vaults, *self.member_gateways}
        chosen = [(name, one) for one, (name, kind) in known.items() if kind == "hospital" or one in connected]
        return [{"id": one.hex(), "name": name} for name, one in sorted(chosen)]

    async def _by_number(self, text: str) -> list[bytes]:
        """Return who has this number. What looks like a name is tried only in the usual system."""
        employer = self.requests.employer
        try:
            number = TypedNumber.parse(text)
        except InvalidInput:
            return []
        if number.system is None and number.pid is None and _NAME.search(number.value):
            found = await trio.to_thread.run_sync(employer.directory.find, TypedNumber(employer.people, number.value))
        else:
            found = await employer.candidates(number)
        return [one.pid for one in found] or [*filter(None, [number.pid])]

    async def _enrolled_as(self, text: str) -> list[bytes]:
        """Return who has this number, without asking the FHIR server for patients who are not enrolled yet."""
        try:
            number = TypedNumber.parse(text)
        except InvalidInput:
            return []
        found = await trio.to_thread.run_sync(self.requests.employer.directory.find, number)
        return [one.pid for one in found] or [*filter(None, [number.pid])]

    async def _among(self, call: FindCall, pids: Sequence[bytes]) -> dict[str, Any]:
        """List those of these patients whose chart the reader could open."""
        allowed = [pid for pid in pids if covers_any(await self.query(call).of(pid))]
        matches = [await self._match(pid, await self._describe(call, pid) or {}) for pid in allowed[:MATCHES_MAX]]
        return {"matches": matches, "isComplete": len(allowed) <= MATCHES_MAX}

    async def _match(self, pid: bytes, patient: dict[str, Any]) -> dict[str, Any]:
        aliases = await trio.to_thread.run_sync(self.requests.employer.directory.fhir_ids, pid)
        return {"key": pid.hex(), "number": await self._number(pid), "patient": patient, "aliases": aliases}

    async def _describe(self, call: ChartCall, pid: bytes) -> dict[str, Any] | None:
        """Return a patient's name and birth, unless her Patient resource has a sensitive label.

        Only the gateway knows the labels on a FHIR server, so outside an emergency it is left to name its patients.
        """
        directory = self.requests.employer.directory
        if (found := await self._in_vault(pid)) is not None or await self.names.has_resource(pid):
            return found
        on_servers = await trio.to_thread.run_sync(directory.fhir_ids, pid)
        if on_servers and call.purpose != "BTG":
            return None
        return await trio.to_thread.run_sync(directory.registered, pid) or None

    async def _in_vault(self, pid: bytes, wanted: frozenset[str] = frozenset()) -> dict[str, Any] | None:
        """Describe a patient from the vault. If her record is damaged, the result is empty: her chart must open."""
        try:
            return await self.names.describe(pid, wanted)
        except Rejected as error:
            if not is_damage(error):
                raise
            return {}

    async def _number(self, pid: bytes) -> str | None:
        return await trio.to_thread.run_sync(self.requests.employer.directory.number, pid)

    async def _by_name(self, call: FindCall) -> dict[str, Any]:
        """Search by name. List only patients whose chart the reader could open, so that no others are revealed."""
        wanted, matches = search_words(call.text), list[dict[str, Any]]()
        if len("".join(wanted).encode()) < _SEARCH_LETTERS_MIN:
            return {"matches": [], "isComplete": True}
        candidates = await self.names.candidates(wanted, identifies if call.purpose == "BTG" else begins)
        registered, is_all = await trio.to_thread.run_sync(self.requests.employer.directory.find_by_name, call.text)
        pids = [*dict.fromkeys([*registered, *candidates.pids])]
        for pid in pids[:_CANDIDATES_MAX]:
            if len(matches) == MATCHES_MAX:
                return {"matches": matches, "isComplete": False}
            if covers_any(await self.query(call).of(pid)):
                patient = await (self._describe(call, pid) if pid in registered else self._in_vault(pid, wanted))
                matches += [await self._match(pid, patient)] if patient else []
                is_all &= patient != {}  # Her damaged record may have had this name.
        return {"matches": matches, "isComplete": is_all and candidates.is_complete and len(pids) <= _CANDIDATES_MAX}

    async def _name_of(self, organisation: bytes) -> str:
        data = await own_row(self.requests.employer.ledger(), state_keys.organisation(organisation))
        return organisation.hex() if data is None else decode(Organisation, data, STATE_VALUE_BYTES_MAX).name

    def query(self, call: ChartCall, colleague: AccountKey | None = None) -> CoverageQuery:
        """Return what computes the reader's coverage of our own charts."""
        employer = self.requests.employer
        wallet, cards = employer.wallet(), Cards(employer.tables, employer.ledger)
        return CoverageQuery(
            employer.ledger(), wallet.custodian, cards, call.key, wallet.organisation, call.purpose, colleague
        )

    async def _identifier(self, system: str, pid: bytes) -> str | None:
        """Return a patient's id in a gateway's system, unless it has since been given to somebody else."""
        table = PeopleTable(self.requests.employer.tables)
        value = await trio.to_thread.run_sync(table.name, system, pid)
        owner = None if value is None else await trio.to_thread.run_sync(table.find, system, value)
        return patient_id(value) if value and owner is not None and owner.pid == pid else None

    async def _gateway_system(self, person: SignedIn, call: ChartCall) -> str | None:
        """Return the identifier system of the gateway's patient ids, or None if there is no gateway."""
        if self.gateway is None:
            return None
        return decode(PortalAnswer, await self._send(person, call, PEOPLE_TARGET), RESPONSE_BYTES_MAX).body.decode()

    async def _send(
        self, person: SignedIn, call: ChartCall, target: str, colleague: PortalColleague | None = None
    ) -> bytes:
        if self.gateway is None:
            raise InvalidInput("this server has no FHIR gateway; your operator names it in --gateway")
        factor_s = None if person.second_factor_s is None else int(person.second_factor_s)
        staff = PortalStaff(person.subject, call.purpose, call.reason, factor_s)
        fields = self.requests.employer.read_fields(target, staff)
        read = PortalRead(*fields) if colleague is None else CosignedPortalRead(*fields, colleague)
        return await self.gateway.send(self.requests.employer.signed(read))


def covers_any(coverage: Mapping[str, Coverage]) -> bool:
    """Return whether a reader may see the records of at least one class."""
    return any(level != "none" for level in coverage.values())
