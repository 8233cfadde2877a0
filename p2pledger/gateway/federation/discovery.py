"""Find a patient at another member by an identifier that both know, such as a national or insurance number.

Nothing on the chain links a patient's ids at two custodians, and a patient without a wallet has no key that could. So
the reader's gateway asks the custodian, as in IHE's Cross-Community Patient Discovery. The custodian gives out the pid
only if the chart is open to that reader, so a patient who has not consented looks like one who was never there.
"""

import re
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass

from p2pledger.gateway.disclosure.prediction import PatientChart
from p2pledger.gateway.errors import NOT_FOUND
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.r4 import supports_search
from p2pledger.gateway.requests import NOBODY, valid_id
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.upstream.client import Upstream
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.moved import names_of
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import Bytes16
from p2pledger.service.http.errors import RequestError
from p2pledger.service.http.federation_wire import (
    IDENTIFIERS_MAX,
    TEXT_MAX,
    FindPatient,
    PatientFound,
)

BY_PID = ""
"""The system of an identifier that is a pid in hexadecimal. Release 0.4.0 finds nobody by it, and searches nothing."""
_NO_PID = bytes(16)
_Identifier = tuple[str, str]


@dataclass(frozen=True, slots=True)
class Demographics:
    """Looks up the identifiers and birth date that we send to another member in order to find a patient there."""

    directory: MemberDirectory
    upstream: Upstream | None
    """None in vault mode, where the vault service has the identifiers."""

    async def of(self, patient: str, systems: Collection[str]) -> tuple[tuple[_Identifier, ...], str]:
        """Return the patient's identifiers in these systems, and the birth date if it is known. Raises RequestError."""
        if self.upstream is None:
            known, birth_date = await self._in_vault(patient, systems)
        else:
            item = await _patient(self.upstream, patient)
            known, birth_date = ((), "") if item is None else (_identifiers(item), _birth_date(item))
        shared = [one for one in known if one[0] in systems and len(one[1]) <= TEXT_MAX][:IDENTIFIERS_MAX]
        return tuple(shared), birth_date if shared else ""

    async def birth_date(self, patient: str) -> str:
        """Return the patient's birth date in our own records, or an empty string if they have none."""
        if self.upstream is not None:
            item = await _patient(self.upstream, patient)
            return "" if item is None else _birth_date(item)
        return await self.directory.custodian.birth_date(await self._pid(patient))

    async def _in_vault(self, patient: str, systems: Collection[str]) -> tuple[tuple[_Identifier, ...], str]:
        """Return the identifiers in the identifier table and in the vault's Patient resource, and the birth date."""
        listed = await self.directory.identifiers(f"{self.directory.people}|{patient}")
        try:
            identity = await self.directory.custodian.identity(await self._pid(patient), [*systems])
        except Rejected as error:
            if error.code is not Code.E_FORMAT and not any(system in systems for system, _ in listed):
                raise
            with suppress(Rejected):  # A vault service of release 0.4.0 does not tell the date either.
                return listed, await self.birth_date(patient)
            return listed, ""
        return tuple(dict.fromkeys((*listed, *identity.identifiers))), identity.birth_date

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
        matches = sorted(await self._matches(request.identifiers) or await self._with_pid(request), key=_is_replaced)
        ids = [str(one.resource.get("id")) for one in matches]
        # Without a match, make the same requests as for a closed chart, so that the answer takes as long.
        pids = [await self._open_pid(patient, requester) for patient in ids or [NOBODY]]
        pid = next(filter(None, pids), None)
        if pid is None or not matches:
            await self.directory.require_complete_table()  # For a closed chart too, which must look like no chart.
            return PatientFound(None)
        is_one_person = len(ids) == 1 or set(ids) <= {ids[0], *await self.directory.merged(ids[0])}
        if not is_one_person or not any(may_be_born_on(one, request.birth_date) for one in matches):
            return PatientFound(None, is_doubtful=True)
        return PatientFound(Bytes16(pid))

    async def _with_pid(self, request: FindPatient) -> list[ExtractedResource]:
        """Return the patient whom the request names by her pid, if she has a birth date to compare."""
        if not re.fullmatch("[0-9a-f]{32}", pid := dict(request.identifiers).get(BY_PID, "")):
            return []
        item = await _patient(self.upstream, await self.directory.patient(bytes.fromhex(pid)) or NOBODY)
        return [item] if item is not None and _birth_date(item) else []

    async def _matches(self, identifiers: Sequence[_Identifier]) -> list[ExtractedResource]:
        """Return the upstream server's patients who have one of these identifiers now."""
        usable = [(system, value) for system, value in identifiers if system and value]
        if not usable:
            return []
        if supports_search(await self.upstream.capabilities(), "Patient", "identifier"):
            tokens = ",".join("|".join(re.sub(r"([\\,|$])", r"\\\1", part) for part in one) for one in usable)
            found = await self.upstream.search(("Patient",), [("identifier", tokens)])
        else:
            known = [one for system, value in usable for one in await self.directory.identifiers(f"{system}|{value}")]
            ids = sorted({value for system, value in known if system == self.directory.people})
            found = [item for one in ids if (item := await _patient(self.upstream, one)) is not None]
        return [
            one for one in found if one.resource_type == "Patient" and not set(usable).isdisjoint(_identifiers(one))
        ]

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
        return await (await PatientChart.of(self.directory, pid, "Patient")).is_open_by_policies(requester)


async def _patient(upstream: Upstream, patient: str) -> ExtractedResource | None:
    try:
        item = await upstream.read("Patient", valid_id(patient))
    except RequestError as failure:
        if failure.fault is not NOT_FOUND:
            raise
        return None
    return item if item.resource_type == "Patient" else None


def _identifiers(patient: ExtractedResource) -> tuple[_Identifier, ...]:
    """Return the identifiers that are still in use. An old one may have been given to somebody else."""
    named = (one for one in values_at(patient.resource, ["identifier"]) if isinstance(one, dict))
    pairs = ((one.get("system"), one.get("value")) for one in named if one.get("use") != "old")
    return tuple((system, value) for system, value in pairs if isinstance(system, str) and isinstance(value, str))


def _is_replaced(patient: ExtractedResource) -> bool:
    return "replaced-by" in values_at(patient.resource, ["link", "type"])


def _birth_date(patient: ExtractedResource) -> str:
    return str(patient.resource.get("birthDate") or "")[:10]


def may_be_born_on(patient: ExtractedResource, date: str) -> bool:
    """Return whether a Patient's birth date agrees with this one as far as both are known."""
    return date.startswith(born := _birth_date(patient)) or born.startswith(date)


__getattr__ = names_of(__name__)
