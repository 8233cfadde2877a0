"""Explain entries of the access log: who the reader is, in which role, and which classes of records were requested.

Patients and privacy officers get the same explanations.
"""

from collections.abc import Callable, Collection, Sequence
from itertools import chain, combinations, islice
from typing import get_args

import trio
from msgspec.structs import replace

from p2pledger.client.access_marks import GATEWAY
from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.access_log.details import AccessDetails
from p2pledger.custodian.access_log.scopes import AccessScopes
from p2pledger.custodian.ingest.seal import compartment_name
from p2pledger.custodian.patient_rights.complaints import Complaints
from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.staff.names import StaffId, StaffNames
from p2pledger.health import state_keys
from p2pledger.health.access import leases
from p2pledger.health.access.log import LogLine, decode_line
from p2pledger.health.fhir.compartments import CLASSES, class_of
from p2pledger.health.fhir.sensitivity import IMPLIED, LABELS, UNRESOLVED
from p2pledger.health.identity.credentials import Credential
from p2pledger.health.vocabulary import Role
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.manifest import label_handle
from p2pledger.records.wire.privacy_wire import Explanation, LineRef
from p2pledger.wallet.keyring import Custodian

_LABEL_SETS_MAX = 256
"""How many combinations of an entry's labels are tried: all of them for up to eight labels."""
_OBSERVATIONS = ("vital-signs", "laboratory", "social-history")


async def line_at(ledger: LedgerClient, ref: LineRef) -> LogLine:
    """Return a log entry as the organisation's own node has it. Raises Rejected(E_NOT_FOUND) or Unavailable."""
    data = await ledger.current(state_keys.log_line(ref.pid, ref.sequence))
    if data is None:
        raise Rejected(Code.E_NOT_FOUND, f"the access log has no entry {ref.sequence}")
    return decode_line(data)


def staff_in(line: LogLine) -> StaffId | None:
    """Return the member of staff who made a request. None for patients, proxies, organisations and unknown keys."""
    is_staff = line.basis not in ("owner", "proxy") and line.decision != Code.E_UNKNOWN_ACTOR
    if not is_staff or line.actor is None or line.actor in (line.organisation, line.pid):
        return None
    return line.organisation, line.actor


def classes_in(line: LogLine, custodian: Custodian) -> tuple[str, ...]:
    """Find the classes of the requested records by deriving their handles, so that no chart has to be opened.

    A lease has none, because it names what could be shown and not what was.
    """
    if leases.is_opening(line):
        return ()
    known = (*LABELS, *IMPLIED, UNRESOLVED) if line.sensitive_labels else ()
    labels = sorted(one for one in known if label_handle(custodian, line.pid, one) in line.labels)
    label_sets = chain.from_iterable(combinations(labels, size) for size in range(len(labels) + 1))
    unnamed, found = set[bytes](line.compartments), set[str]()
    for some in islice(label_sets, _LABEL_SETS_MAX):
        spellings = {some, tuple(sorted({label.upper() for label in some}))}  # A gateway writes them all in capitals.
        names = {compartment_name(one, spelling): one for one in CLASSES for spelling in spellings}
        handles = {custodian.handle(line.pid, "compartment", name): one for name, one in names.items()}
        found.update(handles[one] for one in unnamed & handles.keys())
        unnamed -= handles.keys()
        if not unnamed:
            break
    if unnamed and 2 ** len(labels) > _LABEL_SETS_MAX:
        found.add("other")
    return tuple(one for one in CLASSES if one in found)


class LogExplainer:
    """Explains log entries with one organisation's tables and keys."""

    def __init__(self, tables: Tables, ledger: Callable[[], LedgerClient], custodian: Custodian) -> None:
        self._tables, self._ledger, self._custodian = tables, ledger, custodian

    async def explain(self, lines: Sequence[LogLine]) -> list[Explanation]:
        """Return an explanation for each entry. Raises Unavailable or StoreError."""
        credentials = {person: await self.credentials(person) for person in set(map(staff_in, lines)) if person}

        def explained() -> list[Explanation]:
            names = StaffNames(self._tables).of(credentials)
            complaints = Complaints(self._tables).about(LineRef(line.pid, line.sequence) for line in lines)
            empty = self._empty_searches(lines)
            return [
                Explanation(
                    names.get(person) if person else None,
                    roles_at(credentials[person], line) if person else (),
                    () if line.access_id in empty else classes_in(line, self._custodian),
                    complaint,
                )
                for line, person, complaint in zip(lines, map(staff_in, lines), complaints, strict=True)
            ]

        return await trio.to_thread.run_sync(explained)

    async def explain_shown(self, lines: Sequence[LogLine]) -> list[Explanation]:
        """Explain entries with only the classes that were shown, where the chain's line cannot say that."""
        reported = await trio.to_thread.run_sync(self._reported_classes, lines)
        return [
            replace(one, classes=shown_classes(one.classes, reported[line.access_id]))
            if line.access_id in reported
            else one
            for line, one in zip(lines, await self.explain(lines), strict=True)
        ]

    def _reported_classes(self, lines: Sequence[LogLine]) -> dict[bytes, set[str]]:
        """Return what gateways have shown under each lease, and under each access whose one record may be imaginary."""
        scopes = AccessScopes(self._tables)
        unclear = [one for one in lines if leases.is_opening(one) or (_is_single(one) and scopes.of(one) is None)]
        shown: dict[bytes, set[str]] = {one.access_id: set() for one in unclear}
        for pid in {one.pid for one in unclear}:
            for detail in AccessDetails(self._tables).of(pid):
                for access in shown.keys() & detail.access_ids:
                    shown[access].update(map(_class_by_name, detail.records))
        return shown

    def _empty_searches(self, lines: Sequence[LogLine]) -> set[bytes]:
        """Return the accesses under which a gateway reports that it showed nothing. They name one imaginary record."""
        single = [*filter(_is_single, lines)]
        details = [one for pid in {line.pid for line in single} for one in AccessDetails(self._tables).of(pid)]
        reported = {access for one in details for access in one.access_ids}
        shown = {access for one in details if one.records for access in one.access_ids}
        return {one.access_id for one in single if one.access_id in reported and one.access_id not in shown}

    async def credentials(self, person: StaffId) -> list[Credential]:
        """Return a person's newest credential for each role that they have ever had."""
        rows = [await self._ledger().current(state_keys.credential(person[1], role)) for role in get_args(Role)]
        return [decode(Credential, row, limits.STATE_VALUE_BYTES_MAX) for row in rows if row is not None]


def shown_classes(requested: Collection[str], reported: Collection[str]) -> tuple[str, ...]:
    """Return the requested classes that a report bears out, or else the report's. It has one for all Observations."""
    confirmed = [one for one in requested if ("observation" if one in _OBSERVATIONS else one) in reported]
    return tuple(one for one in CLASSES if one in (confirmed or reported))


def _is_single(line: LogLine) -> bool:
    return line.access_id.startswith(GATEWAY) and line.n_records == 1 and line.decision == Code.OK


def _class_by_name(record: str) -> str:
    resource_type = record.partition("/")[0]
    return "document" if resource_type == "Binary" else class_of({"resourceType": resource_type})


def roles_at(credentials: Sequence[Credential], line: LogLine) -> tuple[Role, ...]:
    """Return the reader's roles at the time of a request.

    A renewal replaces a credential. So if none had begun at that time, all those that had not yet ended count.
    """
    unended = [
        one
        for one in credentials
        if line.time_ms < one.valid_to_ms and (one.revoked is None or line.height <= one.revoked)
    ]
    return tuple(one.role for one in [one for one in unended if one.valid_from_ms <= line.time_ms] or unended)
