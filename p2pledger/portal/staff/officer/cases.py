"""Collect everything that the organisation knows about one access, and keep the findings of its review."""

from dataclasses import dataclass

import trio
from msgspec import Struct

from p2pledger.client.access_marks import stem_of
from p2pledger.custodian.access_log.details import AccessDetails
from p2pledger.custodian.access_log.explanations import staff_in
from p2pledger.custodian.access_log.scopes import AccessScopes
from p2pledger.custodian.emergency.reasons import EmergencyReasons
from p2pledger.custodian.service.database import ROW_BYTES_MAX
from p2pledger.health.access.log import LogLine
from p2pledger.health.i18n import ENGLISH, Language
from p2pledger.health.records.commitments import commit
from p2pledger.portal.staff.directory import subjects_by_id
from p2pledger.portal.staff.officer.access_log import AccessLog, LogRow
from p2pledger.portal.staff.officer.charts import record_titles
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.ids import Bytes32
from p2pledger.records.audit.access_details import by_access, is_write
from p2pledger.records.audit.disclosures import AccessStatement
from p2pledger.records.vault import Vault

_FINDINGS = "review findings"


class Findings(Record, frozen=True):
    """The text and salt behind the commitment in the review of an emergency access, and the officer who wrote it."""

    salt: Bytes32
    text: str
    officer: str


class Case(Struct, frozen=True, rename="camel"):
    """Everything that is known about one access, including its review."""

    row: LogRow
    subject: str | None
    """The reader's account at our identity provider, if the reader is one of our staff."""
    patient_name: str | None
    birth_date: str | None
    records: list[str]
    """The records that were accessed, according to an emergency's access statement or to our gateway or vault."""
    reason: str | None
    verdict: str | None
    findings: str | None
    reviewer: str | None


@dataclass(frozen=True, slots=True)
class Cases:
    """Describes single accesses, and stores review findings. Its methods raise like those of `AccessLog`."""

    log: AccessLog
    vault: Vault

    async def describe(self, line: LogLine, language: Language = ENGLISH) -> Case:
        """Describe an entry that `AccessLog.line` has returned."""
        tables = self.log.employer.tables
        (row,), review = await self.log.rows([line], language), await self.log.review_of(line)
        statements = map(
            AccessStatement.load, await EmergencyReasons(tables).of(line.pid) if line.reason_commit else ()
        )

        def described() -> Case:
            statement = next((one for one in statements if one.access_id == line.access_id), None)
            if statement is not None:
                statement.check(line)
            manifests = list(self.vault.chart(line.pid))
            scope = statement or AccessScopes(tables).of(line)
            requested = record_titles(manifests, scope.records) if scope and row.records else []
            stored = None if review is None else tables.get(_FINDINGS, review.note_commit)
            findings = None if stored is None else decode(Findings, stored, ROW_BYTES_MAX)
            label = self.log.employer.directory.label(line.pid, self.vault)
            return Case(
                row=row,
                subject=subjects_by_id(tables).get(person[1]) if (person := staff_in(line)) else None,
                patient_name=label.name,
                birth_date=label.born,
                records=self._shown_by_gateway(line) or requested,
                reason=statement.reason if statement else None,
                verdict=review.verdict if review else None,
                findings=findings.text if findings else None,
                reviewer=findings.officer if findings else None,
            )

        return await trio.to_thread.run_sync(described)

    def _shown_by_gateway(self, line: LogLine) -> list[str]:
        details = by_access(AccessDetails(self.log.employer.tables).of(line.pid)).get(stem_of(line.access_id), [])
        return list(dict.fromkeys(name for one in details if not is_write(one) for name in one.records))

    async def keep_findings(self, findings: Findings) -> None:
        """Store findings under their commitment, so that only those that the officer then signs are ever shown."""
        row = {commit(findings.salt, "text/plain", findings.text.encode()): encode(findings)}
        await trio.to_thread.run_sync(self.log.employer.tables.put, _FINDINGS, row)
