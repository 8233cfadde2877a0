"""Search and export the access log by patient, employee and date."""

import math
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import chain
from typing import Annotated, Literal

import trio
from msgspec import Meta, Struct

from p2pledger.client.access_marks import shown_in_outage_ms
from p2pledger.client.log_gaps import LogGap
from p2pledger.client.patients import patient_status
from p2pledger.client.times import instant
from p2pledger.custodian.access_log.explanations import LogExplainer, classes_in, roles_at, staff_in
from p2pledger.custodian.staff.names import StaffId, StaffNames
from p2pledger.health import state_keys
from p2pledger.health.access.break_glass import Review, decode_emergency_access
from p2pledger.health.access.log import LogLine
from p2pledger.health.i18n import ENGLISH, Language
from p2pledger.portal.staff.directory import subjects_by_id
from p2pledger.portal.staff.errors import Outage
from p2pledger.portal.staff.officer.log_follower import LogFollower
from p2pledger.portal.staff.officer.log_index import LogFilter, Progress
from p2pledger.portal.staff.organisation import Employer
from p2pledger.portal.staff.record_requests import NO_RECORD
from p2pledger.primitives.errors import Code, InvalidInput, Rejected, Unavailable
from p2pledger.records.audit import csv_table, document_terms, words
from p2pledger.records.audit.gaps import gap_sentence

PAGE = 50
EXPORT_ROWS_MAX = 200_000
"""An export is built in memory, and has to be ready within the time limit of a request."""
_CATCH_UP_S = 3.0
_COLUMNS = (
    "when", "patient", "pid", "line", "reader", "role", "organisation",
    "purpose", "outcome", "why", "records", "classes", "access",
)  # fmt: skip
Outcome = Literal["allowed", "emergency", "refused", "shown in an outage"]
Count = Annotated[int, Meta(ge=0, le=2**53)]
_Text = Annotated[str, Meta(max_length=1_024)]


class LogSearch(Struct, frozen=True, rename="camel", forbid_unknown_fields=True):
    """The search form as the privacy officer has filled it in. An empty field matches everything."""

    patient: _Text = ""
    employee: _Text = ""
    from_ms: Count | None = None
    before_ms: Count | None = None
    only_emergencies: bool = False


class LogRow(Struct, frozen=True, rename="camel"):
    """One access, described for display."""

    pid: str
    sequence: int
    access: str
    time_ms: int
    patient: str
    reader: str
    role: str
    organisation: str
    purpose: str
    outcome: Outcome
    why: str
    records: int
    classes: Sequence[str]


class LogPage(Struct, frozen=True, rename="camel"):
    """Some of the matching accesses, and the period for which the search is complete (see `Progress`)."""

    rows: list[LogRow]
    verdicts: dict[str, str]
    """The verdicts on the emergencies among the rows, by access id."""
    total: int
    from_ms: int | None
    until_ms: int
    gaps: Sequence[str] = ()
    """A sentence for each run of the patient's entries that no node has."""


@dataclass(frozen=True, slots=True)
class AccessLog:
    """Searches the accesses that concern us. Its methods raise InvalidInput, ProofError, Unavailable and StoreError."""

    employer: Employer
    follower: LogFollower

    async def search(self, search: LogSearch, start: int, language: Language = ENGLISH) -> LogPage:
        """Return a page of accesses, newest first."""
        (wanted, covered, gaps), index = await self._prepare(search), self.follower.index
        total, lines = await trio.to_thread.run_sync(
            lambda: (index.count(wanted), list(index.lines(wanted, start, PAGE)))
        )
        verdicts: dict[str, str] = {
            line.access_id.hex(): found.verdict for line in lines if (found := await self.review_of(line))
        }
        lost = [gap_sentence(gap, language) for gap in gaps]
        return LogPage(await self.rows(lines, language), verdicts, total, covered.from_ms, covered.until_ms, lost)

    async def export(self, search: LogSearch, separator: str = ",") -> bytes:
        """Return all matching accesses as CSV."""
        if not search.patient.strip():  # A file cannot say that the index is behind, so wait for it.
            await self._catch_up(math.inf)
        (wanted, _, gaps), index = await self._prepare(search), self.follower.index
        if (total := await trio.to_thread.run_sync(index.count, wanted)) > EXPORT_ROWS_MAX:
            raise InvalidInput(
                f"{total:,} accesses match, and a file holds {EXPORT_ROWS_MAX:,}; export shorter periods"
            )
        rows = await self.rows(await trio.to_thread.run_sync(lambda: list(index.lines(wanted))))
        cells = chain(map(_gap_cells, gaps), map(_cells, rows))
        return await trio.to_thread.run_sync(csv_table.table, _COLUMNS, cells, separator)

    async def patients(self, search: LogSearch) -> list[bytes]:
        """Return the patients who have a matching access."""
        wanted, *_ = await self._prepare(search)
        return await trio.to_thread.run_sync(lambda: [*{one.pid for one in self.follower.index.lines(wanted)}])

    async def line(self, pid: bytes, which: int | bytes) -> LogLine:
        """Return the entry with this number, or the emergency with this access id, if it concerns the organisation."""
        wanted = (
            LogFilter([pid], sequence=which)
            if isinstance(which, int)
            else LogFilter([pid], access=which, is_emergency=True)
        )
        find = partial(trio.to_thread.run_sync, lambda: list(self.follower.index.lines(wanted, limit=1)))
        if not await find():
            await self.follower.add_patient(pid)
        for line in await find():
            return line
        raise Rejected(Code.E_NOT_FOUND, "no such access concerns this organisation's patients or staff")

    async def review_of(self, line: LogLine) -> Review | None:
        """Return the review of an emergency access, if there is one."""
        row = line.basis == "btg" and await self.employer.ledger().current(state_keys.broken_glass(line.access_id))
        return decode_emergency_access(row).review if row else None

    async def rows(self, lines: Sequence[LogLine], language: Language = ENGLISH) -> list[LogRow]:
        """Describe log entries."""
        employer, custodian = self.employer, self.employer.wallet().custodian
        explainer = LogExplainer(employer.tables, employer.ledger, custodian)
        credentials = {one: await explainer.credentials(one) for one in set(map(staff_in, lines)) if one}
        organisations = {key: name for key, (name, _) in (await employer.ledger().organisations()).items()}

        def described() -> Iterator[LogRow]:
            names = {person: one.name for person, one in StaffNames(employer.tables).of(credentials).items()}
            if credentials.keys() - names.keys():
                names = self._subjects(custodian.organisation) | names
            numbers = employer.directory.references(line.pid for line in lines)
            for line in lines:
                person = staff_in(line)
                yield LogRow(
                    pid=line.pid.hex(),
                    sequence=line.sequence,
                    access=line.access_id.hex(),
                    time_ms=line.time_ms,
                    patient=numbers[line.pid],
                    reader=_reader(line, names, language),
                    role=", ".join(roles_at(credentials[person], line)) if person else "",
                    organisation=""
                    if line.decision == Code.E_UNKNOWN_ACTOR
                    else organisations.get(line.organisation, line.organisation.hex()),
                    purpose=document_terms.purpose(language, line.purpose),
                    outcome=_outcome(line),
                    why=_explanation(line, language),
                    records=0 if line.compartments == (NO_RECORD,) else line.n_records,
                    classes=classes_in(line, custodian),
                )

        return await trio.to_thread.run_sync(lambda: list(described()))

    async def _prepare(self, search: LogSearch) -> tuple[LogFilter, Progress, list[LogGap]]:
        """Resolve the names in a search, and bring the index up to date for it."""
        if search.from_ms is not None and search.before_ms is not None and search.from_ms >= search.before_ms:
            raise InvalidInput("the period ends before it begins")
        own, pids, readers, logs = self.employer.wallet().organisation, None, None, []
        if search.employee.strip():
            readers = await trio.to_thread.run_sync(self._find_staff, search.employee, own)
        if search.patient.strip():
            pid = (await self.employer.patient(search.patient)).did
            pids = [pid, *(one.pid for one in (await patient_status(self.employer.ledger(), pid)).merged)]
            logs = [await self.follower.add_patient(one) for one in pids]
            covered = Progress(until_ms=min(one.proven_ms for one in logs))
        else:
            await self._catch_up(_CATCH_UP_S)  # The page says how far the index has got.
            covered = await trio.to_thread.run_sync(self.follower.index.progress)
        wanted = LogFilter(pids, readers, search.from_ms, search.before_ms, search.only_emergencies or None)
        return wanted, covered, [gap for one in logs for gap in one.gaps]

    async def _catch_up(self, within_s: float) -> None:
        try:
            await self.follower.catch_up(within_s)
        except Unavailable as error:  # Its message has internal addresses. The follower logs the cause.
            raise Outage(
                "your organisation's node does not answer, so the newest accesses cannot be searched. Search by "
                "patient, try again later, or tell your operator"
            ) from error

    def _find_staff(self, text: str, own: bytes) -> set[StaffId]:
        """Find all identities of the people whose name or account has these words, or who have this id."""
        names = [(person, one.name) for person, one in StaffNames(self.employer.tables).all().items()]
        parts = text.casefold().replace(",", " ").split()
        found = {
            person
            for person, name in (*names, *self._subjects(own).items())
            if all(part in name.casefold() for part in parts)
        }
        if ids := re.fullmatch("([0-9a-f]{32})-([0-9a-f]{32})", text.strip()):
            found.add((bytes.fromhex(ids[1]), bytes.fromhex(ids[2])))
        if not found:
            raise Rejected(Code.E_NOT_FOUND, "no employee has this name or account")
        return found

    def _subjects(self, own: bytes) -> dict[StaffId, str]:
        return {(own, did): subject for did, subject in subjects_by_id(self.employer.tables).items()}


def _reader(line: LogLine, names: Mapping[StaffId, str], language: Language) -> str:
    if person := staff_in(line):
        return names.get(person) or "-".join(map(bytes.hex, person))
    if line.basis == "owner" or line.actor == line.pid:
        return language.say("staff.log.readers.patient")
    if line.basis == "proxy":
        return language.say("staff.log.readers.proxy")
    return language.say("staff.log.readers.organisation" if line.actor == line.organisation else "looked.stranger")


def _explanation(line: LogLine, language: Language) -> str:
    why = _denial(line, language) if line.decision else document_terms.basis(language, line.basis, None)
    return " ".join([f"{why}.", *document_terms.policies(language, line)]) if line.policies else why


def _denial(line: LogLine, language: Language) -> str:
    translated = {Code[name].value: text for name, text in language.group("terms.denials").items()}
    return translated.get(line.decision) or words.decision(line.decision).rpartition(": ")[2]


def _outcome(line: LogLine) -> Outcome:
    if line.decision == Code.OK:
        return "emergency" if line.basis == "btg" else "allowed"
    return "shown in an outage" if staff_in(line) and shown_in_outage_ms(line.access_id) is not None else "refused"


def _cells(row: LogRow) -> tuple[object, ...]:
    who = row.patient, row.pid, row.sequence, row.reader, row.role, row.organisation
    return instant(row.time_ms), *who, row.purpose, row.outcome, row.why, row.records, " ".join(row.classes), row.access


def _gap_cells(gap: LogGap) -> tuple[object, ...]:
    return tuple((dict.fromkeys(_COLUMNS) | {"outcome": "LOST", "why": gap_sentence(gap, ENGLISH)}).values())
