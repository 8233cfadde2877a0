"""Resolve conditional writes and references in a vault. A condition names a record by its identifier, in one chart.

The vault service matches all records. As in `conditions`, only a declared source may rely on one that it cannot read.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

import structlog

from p2pledger.gateway.disclosure.number_holders import only_holder
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.trail import Change
from p2pledger.gateway.errors import NO_SCOPE, NOT_FOUND, VAULT_FAULT
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.search.matching import LocalSearch
from p2pledger.gateway.search.paging import Parameters
from p2pledger.gateway.search.references import addresses_in
from p2pledger.gateway.sources.vault import VaultReader
from p2pledger.gateway.sources.vault_sessions import version_id
from p2pledger.gateway.writes.conditions import (
    AMBIGUOUS,
    CONDITIONAL_REFERENCE,
    CONDITIONS_MAX,
    HIDDEN_MATCH,
    IN_ANOTHER_CHART,
    NO_SEARCH,
    TOO_MANY,
    condition_of,
    in_merged_chart,
    with_targets,
)
from p2pledger.gateway.writes.own_condition import not_met, require_met
from p2pledger.gateway.writes.sent_ids import SentId
from p2pledger.gateway.writes.stored import VERSION_CONFLICT, WriteRequest, meta_version, parse_resource
from p2pledger.health.fhir.editing import editable, edited
from p2pledger.health.fhir.subjects import subjects_of
from p2pledger.primitives.errors import Code, P2PLedgerError, Rejected
from p2pledger.records.wire.custodian_wire import MAY_MATCH_LOST, TakenRecord
from p2pledger.service.http.errors import Fault, RequestError

OLD_CUSTODIAN = Fault(405, "not-supported", "This write needs a newer vault service, with the extra 'gateway'.")
_BY_NUMBER = ("patient.identifier", "patient:identifier", "subject.identifier", "subject:identifier")
_UNSUPPORTED = Fault(
    400,
    "not-supported",
    "In a vault, a condition takes 'identifier', and nothing else but 'patient'. The condition of a patch needs both.",
)
NOT_UPDATABLE = Fault(
    409, "conflict", "The matching record or its merged chart has no id that you can use. Nothing was stored."
)
_AWAITS_REPAIR = replace(
    VAULT_FAULT,
    text="The condition may match a record that the vault has lost, so nothing was stored. Send it again once the "
    "operator has run 'p2pledger vault repair --restore', or else 'p2pledger member losses --accept'.",
)
_log = structlog.get_logger()


@dataclass(slots=True)
class VaultConditions:
    """Resolves the conditions of one request. All methods raise RequestError, Unavailable or PeerFault."""

    directory: MemberDirectory
    records: VaultReader
    query: RecordQuery
    bases: Sequence[str]
    found: list[TakenRecord] = field(default_factory=list)
    """The records whose existence the answer may reveal."""
    _patients: dict[str, str | None] = field(default_factory=dict)

    async def with_patient(self, request: WriteRequest) -> WriteRequest:
        """Resolve `Patient?identifier=…` in a record. A vault stores any other conditional reference as it stands."""
        if request.method == "PATCH" or b"Patient?" not in request.data:
            return request
        targets = dict[str, str]()
        for address in addresses_in(parse_resource(request.data, request.resource_type).resource, "reference"):
            if (found := CONDITIONAL_REFERENCE.fullmatch(address)) and found[1] == "Patient":
                (name, value), *others = condition_of(WriteRequest("PUT", "Patient", condition=found[2]), self.bases)[1]
                if name == "identifier" and not others and (patient := await self._patient_with(value)):
                    targets[address] = f"Patient/{patient}"
        return with_targets(request, targets)

    async def resolve(self, request: WriteRequest) -> tuple[WriteRequest, str]:
        """Return the request as `Conditions.resolve` does, and its patient."""
        kind, parameters = condition_of(request, self.bases)
        item = None if request.method == "PATCH" else parse_resource(request.data, kind)
        numbers = [pair for pair in parameters if pair[0] == "identifier"]
        owners = set[str]() if item is None else {*subjects_of(item.resource).names}
        owners |= await self._named([pair for pair in parameters if pair[0] != "identifier"])
        if not numbers or not owners:
            raise RequestError(_UNSUPPORTED)
        if len(owners) > 1:
            raise not_met("patient")
        patient = owners.pop()
        if item is not None:
            require_met(item.resource, numbers)
        sent_id = SentId(self.records.locator.hints, item, parameters)
        if (match := await self._match(kind, numbers, patient)) is None:
            request = self._as_create(request)
            if self.query.is_source and self.query.caller.patient is None and len(numbers) == len(parameters):
                await self._require_in_no_chart(kind, [value for _, value in numbers])
            sent_id.note_replaced()
            return request, patient
        identifier, tag, owner = match
        if request.method == "POST":
            return replace(request, identifier=identifier, match=tag), owner
        await sent_id.require_that_of(identifier)
        data = request.data if item is None else edited({**editable(item), "id": identifier}).data
        is_stated = request.match is not None or (item is not None and meta_version(item) is not None)
        request = replace(request, identifier=identifier, data=data, match=request.match if is_stated else tag)
        return request if owner == patient else in_merged_chart(request, patient, owner, self.bases), owner

    async def log_unwritten(self) -> None:
        """Log a refused write of each record that was found, so that nobody can probe a chart unseen."""
        names = dict.fromkeys((one.pid, f"{one.resource_type}/{one.resource_id}") for one in self.found)
        self.found.clear()
        if changes := [Change(pid, "update", name, result="refused") for pid, name in names]:
            async with self.query.trail.fork().writing(changes):
                pass

    def _as_create(self, request: WriteRequest) -> WriteRequest:
        if request.method == "PATCH":
            raise RequestError(NOT_FOUND)
        if not self.query.caller.scopes.cover(request.resource_type, "c"):
            raise RequestError(NO_SCOPE)
        if request.match is not None:
            raise RequestError(VERSION_CONFLICT)
        return replace(request, method="POST")

    async def _match(self, kind: str, numbers: Parameters, patient: str) -> tuple[str, str, str] | None:
        """Return the id, ETag and patient of the one record with these identifiers."""
        query = self.query
        if not query.is_source and not query.caller.scopes.cover(kind, "s"):
            raise RequestError(NO_SEARCH)
        LocalSearch.of(kind, numbers)  # Refuses a type that has no identifiers.
        if not query.is_about(patient) or (pid := await self.directory.pid(patient)) is None:
            raise RequestError(query.unknown_patient_fault)
        try:
            found = await self.directory.custodian.find_numbered(pid, kind, [value for _, value in numbers])
        except Rejected as error:
            if error.detail.endswith(MAY_MATCH_LOST):
                raise RequestError(_AWAITS_REPAIR, MAY_MATCH_LOST) from error
            raise RequestError(
                OLD_CUSTODIAN if error.code is Code.E_FORMAT else VAULT_FAULT, error.code.name
            ) from error
        if not found:
            return None
        self.found += found
        names, refs = {(kind, one.resource_id or "") for one in found}, [one.ref for one in found]
        if not query.is_source:
            shown = await self.records.find_records(query, patient, names)
            refs = [one.record.ref for one, _ in shown if one.ticket.pid == pid]
            if len(refs) < len(found):
                raise RequestError(HIDDEN_MATCH)
        if len(refs) > 1:
            raise RequestError(AMBIGUOUS)
        owner = patient if found[0].pid == pid else await merged_patient(self.directory, query, found[0].pid)
        if owner is None or found[0].resource_id is None:
            raise RequestError(NOT_UPDATABLE)
        return found[0].resource_id, f'W/"{version_id(refs[0])}"', owner

    async def _require_in_no_chart(self, kind: str, numbers: Sequence[str]) -> None:
        """Refuse a correction of whose result this is, which would leave the result in the wrong chart too.

        A vault's identifiers are encrypted, so only the chart in which a gateway has lately filed them is searched.
        """
        try:
            charts = sorted(await self.records.locator.filed_under(kind, numbers))
            found = [x for pid in charts for x in await self.directory.custodian.find_unretracted(pid, kind, numbers)]
        except (RequestError, P2PLedgerError) as error:  # Trouble with another chart must not stop this result.
            _log.warning("filing_not_checked", reason=str(error))
            return
        if found:
            self.found += found[:1]
            raise RequestError(IN_ANOTHER_CHART)

    async def _named(self, parameters: Parameters) -> set[str]:
        """Return the patients whom a condition's other parameters name."""
        if any(name not in ("patient", "subject", *_BY_NUMBER) for name, _ in parameters):
            raise RequestError(_UNSUPPORTED)
        return {
            await self._patient_with(value) or value if name in _BY_NUMBER else value.removeprefix("Patient/")
            for name, value in parameters
        }

    async def _patient_with(self, number: str) -> str | None:
        if number not in self._patients:
            if len(self._patients) == CONDITIONS_MAX:
                raise RequestError(TOO_MANY)
            self._patients[number] = only_holder(await self.records.resolve_identifier(self.query, number))
        return self._patients[number]


async def merged_patient(directory: MemberDirectory, query: RecordQuery, pid: bytes) -> str | None:
    """Return the id of a merged chart, unless it has none of its own or the token is limited to another."""
    name = await directory.custodian.identifier(directory.people, pid)
    return name if name and query.is_about(name) and await directory.pid(name) == pid else None
