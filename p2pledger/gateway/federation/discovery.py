"""Find a patient at another member by an identifier that both know, such as a national or insurance number.

Nothing on the chain links a patient's ids at two custodians, and a patient without a wallet has no key that could. So
the reader's gateway asks the custodian, as in IHE's Cross-Community Patient Discovery. The custodian gives out the pid
only if the chart is open to that reader, so a patient who has not consented looks like one who was never there.
The vault service says which identifiers a patient has (`custodian/patients/shared_identities.py`).
"""

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from math import inf

import trio

from p2pledger.custodian.patients.patient_ids import table_value
from p2pledger.custodian.patients.shared_numbers import have_one_in_common, spellings
from p2pledger.gateway.disclosure.prediction import PatientChart
from p2pledger.gateway.errors import NOT_FOUND
from p2pledger.gateway.people.cached_directory import REPLY_TIMEOUT_S
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.r4 import supports_search
from p2pledger.gateway.requests import NOBODY, valid_id
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.time_limits import time_left_s
from p2pledger.gateway.upstream.client import Upstream, is_outage, responses_within
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.moved import names_of
from p2pledger.primitives.errors import Code, P2PLedgerError, Rejected
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.wire.discovery_wire import IDENTIFIERS_MAX, TEXT_MAX, SharedIdentity
from p2pledger.service.http.errors import RequestError
from p2pledger.service.http.federation_wire import FindPatient, PatientFound

BY_PID = ""
"""The system of an identifier that is a pid in hexadecimal. Release 0.4.0 finds nobody by it, and searches nothing."""
_NO_PID = bytes(16)
_SEARCH_SHARE = 0.2
"""The part of its time that an emergency waits for the search for Patients, before it goes by the identifier table."""
_Identifier = tuple[str, str]


@dataclass(frozen=True, slots=True)
class Demographics:
    """Looks up the identifiers and birth date that we send to another member in order to find a patient there."""

    directory: MemberDirectory
    upstream: Upstream | None
    """None in vault mode."""
    is_alone: bool = False
    """Whether to leave out the identifiers of the identities that are merged with the patient."""

    async def of(self, patient: str, systems: Collection[str], purpose: str) -> SharedIdentity:
        """Return the patient's identifiers in these systems, and the birth date if it is known.

        Raises RequestError, or the errors of the custodian client.
        """
        if self.upstream is None:
            found = await self._from_custodian(patient, systems, None)
        else:
            found = await self._with_server(self.upstream, patient, systems, purpose)
        return found if found.identifiers else SharedIdentity()

    async def given(
        self, patient: str, item: ExtractedResource | None, systems: Collection[str], purpose: str
    ) -> SharedIdentity:
        """Like `of`, given her Patient on the upstream server. An emergency can do without the vault service."""
        if item is None:
            return await self._from_custodian(patient, systems, None)
        listed = tuple(one for one in _identifiers(item) if one[0] in systems and len(one[1]) <= TEXT_MAX)
        may_skip = purpose == "BTG" and bool(listed)
        with trio.move_on_after(2 * REPLY_TIMEOUT_S if may_skip else inf):
            try:
                found = await self._from_custodian(patient, systems, listed)
            except P2PLedgerError:
                if not may_skip:
                    raise
            else:
                old = [one for one in _identifiers(item, is_old=True) if one not in listed]
                current = tuple(one for one in found.identifiers if one not in old)
                return SharedIdentity(current, _birth_date(item) or found.birth_date)
        return SharedIdentity(listed[:IDENTIFIERS_MAX], _birth_date(item))

    async def birth_date(self, patient: str) -> str:
        """Return the patient's birth date in our own records, or an empty string if they have none."""
        if self.upstream is not None:
            item = await _patient(self.upstream, patient)
            return "" if item is None else _birth_date(item)
        return await self.directory.custodian.birth_date(await self._pid(patient))

    async def _with_server(
        self, upstream: Upstream, patient: str, systems: Collection[str], purpose: str
    ) -> SharedIdentity:
        """Read her Patient. While the server fails, the identifier table has a copy of its identifiers."""
        try:
            with responses_within(time_left_s() / 2):
                item = await _patient(upstream, patient)
        except RequestError as failure:
            if is_outage(failure) and (copied := await self.given(patient, None, systems, purpose)).identifiers:
                return copied
            raise
        return await self.given(patient, item, systems, purpose)

    async def _from_custodian(
        self, patient: str, systems: Collection[str], on_server: tuple[_Identifier, ...] | None
    ) -> SharedIdentity:
        """Ask the vault service. One of release 0.4.0 has only the table, and does not tell the date."""
        # Until a Patient is enrolled, nothing leads from its id to what her admissions have said.
        pid = await (self._pid(patient) if on_server is None else self.directory.pid(patient))
        try:
            return await self.directory.shared_identity(pid or _NO_PID, (*systems,), on_server, self.is_alone)
        except Rejected as error:
            if error.code is not Code.E_FORMAT:
                raise
        known = on_server or await self.directory.identifiers(f"{self.directory.people}|{table_value(patient)}")
        return SharedIdentity(tuple(one for one in known if one[0] in systems)[:IDENTIFIERS_MAX])

    async def _pid(self, patient: str) -> bytes:
        directory = self.directory
        return await directory.pid_at(directory.custodian.organisation, directory.people, patient) or _NO_PID


@dataclass(frozen=True, slots=True)
class PatientFinder:
    """Answers other members' `FindPatient` requests in overlay mode."""

    upstream: Upstream
    directory: MemberDirectory

    async def find(self, request: FindPatient, requester: Requester) -> PatientFound:
        """Return the pid of the patient with these identifiers, if that chart is open to the reader."""
        wanted = spellings(one for one in request.identifiers if one[0] and max(map(len, one)) <= TEXT_MAX)
        try:
            with responses_within(_SEARCH_SHARE * time_left_s() if requester.purpose == "BTG" else inf):
                listed = await self._listing(wanted) or await self._with_pid(request)
        except RequestError as failure:
            if requester.purpose != "BTG" or not is_outage(failure):
                raise
            in_table = dict.fromkeys(await self._in_table(wanted, requester))
            if found := await self._among(in_table, wanted, request.birth_date, requester):
                return found
            raise
        on_server = {str(one.resource.get("id")): one for one in sorted(listed, key=_is_replaced)}
        if found := await self._among(on_server, wanted, request.birth_date, requester):
            return found
        # An admission message may have brought the number, or it may be that of a merged duplicate.
        others = {one: await _patient(self.upstream, one) for one in await self._in_table(wanted, requester)}
        if others and (found := await self._among(others, wanted, request.birth_date, requester)):
            return found
        await self.directory.require_complete_table()  # For a closed chart too, which must look like no chart.
        return PatientFound(None)

    async def _among(
        self,
        patients: Mapping[str, ExtractedResource | None],
        wanted: Sequence[_Identifier],
        birth_date: str,
        requester: Requester,
    ) -> PatientFound | None:
        """Return the reply if one of these patients has a wanted identifier and an open chart."""
        # Without a match, make the same requests as for a closed chart, so that the answer takes as long.
        pids = {one: await self._open_pid(one, requester) for one in patients or [NOBODY]}
        if not patients or not any(pids.values()):
            return None
        ours, systems = Demographics(self.directory, self.upstream), [*dict(wanted)]
        known = {one: await ours.given(one, item, systems, requester.purpose) for one, item in patients.items()}
        ids = [name for name, one in known.items() if not wanted or have_one_in_common(wanted, one.identifiers)]
        if (pid := next(filter(None, map(pids.get, ids)), None)) is None:
            return None
        is_one_person = len(ids) == 1 or set(ids) <= {ids[0], *await self.directory.merged(ids[0])}
        if not is_one_person or not any(_dates_agree(known[one].birth_date, birth_date) for one in ids):
            return PatientFound(None, is_doubtful=True)
        return PatientFound(Bytes16(pid))

    async def _with_pid(self, request: FindPatient) -> list[ExtractedResource]:
        """Return the patient whom the request names by her pid, if she has a birth date to compare."""
        if not re.fullmatch("[0-9a-f]{32}", pid := dict(request.identifiers).get(BY_PID, "")):
            return []
        item = await _patient(self.upstream, await self.directory.patient(bytes.fromhex(pid)) or NOBODY)
        return [item] if item is not None and _birth_date(item) else []

    async def _listing(self, wanted: Sequence[_Identifier]) -> list[ExtractedResource]:
        """Return the upstream server's Patients that list one of these identifiers, if it can search for them."""
        if not wanted or not supports_search(await self.upstream.capabilities(), "Patient", "identifier"):
            return []
        tokens = ",".join("|".join(re.sub(r"([\\,|$])", r"\\\1", part) for part in one) for one in wanted)
        found = await self.upstream.search(("Patient",), [("identifier", tokens)])
        return [one for one in found if one.resource_type == "Patient" and not {*wanted}.isdisjoint(_identifiers(one))]

    async def _in_table(self, wanted: Sequence[_Identifier], requester: Requester) -> list[str]:
        """Return the ids of the patients to whom the identifier table leads, if one of their charts is open."""
        custodian = self.directory.custodian
        people = filter(None, [await custodian.person(*one) for one in wanted])
        pids = dict.fromkeys(pid for organisation, pid in people if organisation == custodian.organisation)
        if not wanted or not any([await self._is_open(one, requester) for one in pids or [_NO_PID]]):
            return []
        ids = [await self._id_of(one, requester.purpose) for one in pids]
        return [*dict.fromkeys(filter(None, ids))]

    async def _id_of(self, pid: bytes, purpose: str) -> str | None:
        """Return an identity's id on the upstream server, or else that of an identity which is merged with it."""
        if (own := await self.directory.patient(pid, purpose)) is not None:
            return own
        merged = [one.pid for one in (await self.directory.chart(pid)).held.identities if one.pid != pid]
        return next(filter(None, [await self.directory.patient(one, purpose) for one in merged]), None)

    async def _open_pid(self, patient: str, requester: Requester) -> bytes | None:
        """Return a patient's pid if the chart is open to the reader.

        A patient who is not enrolled yet is enrolled only if that would open the chart, because the reader's
        organisation could see the enrolment on the chain.
        """
        pid = await self.directory.pid_at(self.directory.custodian.organisation, self.directory.people, patient)
        if not await self._is_open(pid or _NO_PID, requester):
            return None
        if pid is not None:
            return pid
        pid = await self.directory.pid_for(patient, requester.purpose)
        return pid if pid is not None and await self._is_open(pid, requester) else None

    async def _is_open(self, pid: bytes, requester: Requester) -> bool:
        """Return whether a chart is open, or would be without a merge. The reader must learn that it is missing."""
        chart = await PatientChart.of(self.directory, pid, "Patient")
        return await chart.is_open_by_policies(requester) or chart.rules.is_closed_by_merge(requester)


async def _patient(upstream: Upstream, patient: str) -> ExtractedResource | None:
    try:
        item = await upstream.read("Patient", valid_id(patient))
    except RequestError as failure:
        if failure.fault is not NOT_FOUND:
            raise
        return None
    return item if item.resource_type == "Patient" else None


def _identifiers(patient: ExtractedResource, *, is_old: bool = False) -> tuple[_Identifier, ...]:
    """Return the identifiers that are still in use, or else the old ones, which may now be somebody else's."""
    named = (one for one in values_at(patient.resource, ["identifier"]) if isinstance(one, dict))
    pairs = ((one.get("system"), one.get("value")) for one in named if (one.get("use") == "old") == is_old)
    return tuple((system, value) for system, value in pairs if isinstance(system, str) and isinstance(value, str))


def _is_replaced(patient: ExtractedResource) -> bool:
    return "replaced-by" in values_at(patient.resource, ["link", "type"])


def _birth_date(patient: ExtractedResource) -> str:
    return str(patient.resource.get("birthDate") or "")[:10]


def may_be_born_on(patient: ExtractedResource, date: str) -> bool:
    """Return whether a Patient's birth date agrees with this one as far as both are known."""
    return _dates_agree(_birth_date(patient), date)


def _dates_agree(one: str, other: str) -> bool:
    return one.startswith(other) or other.startswith(one)


__getattr__ = names_of(__name__)
