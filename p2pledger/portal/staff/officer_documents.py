"""Provide a privacy officer's documents: reasons for emergency accesses, and a patient's accounting of disclosures.

The accounting is the same as that of `audit export`.
"""

from dataclasses import dataclass, replace
from pathlib import Path
from typing import Literal

import trio

from p2pledger.client.partial_log import available_log, export_available_log
from p2pledger.client.verify import VerifiedLog
from p2pledger.custodian.access_log.details import AccessDetails
from p2pledger.custodian.access_log.explanations import staff_in
from p2pledger.custodian.consents.cards import Cards
from p2pledger.custodian.emergency.reasons import EmergencyReasons
from p2pledger.custodian.staff.names import StaffNames
from p2pledger.health.i18n import ENGLISH
from p2pledger.moved import names_of
from p2pledger.portal.staff.devices import StaffDevices
from p2pledger.portal.staff.organisation import Employer
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.records.audit.access_details import by_access
from p2pledger.records.audit.accounting import ProvenLog, account
from p2pledger.records.audit.csv_table import to_csv
from p2pledger.records.audit.disclosures import AccessStatement, LogContext, named
from p2pledger.records.audit.gaps import loss_sentences, lost_detail_sentences
from p2pledger.records.audit.readers import roles_of
from p2pledger.records.audit.report import to_html, to_pdf
from p2pledger.records.vault import Vault

DocumentFormat = Literal["html", "pdf", "csv", "json"]


@dataclass(frozen=True, slots=True)
class OfficerDocuments:
    """Builds the officers' documents. Its methods raise InvalidInput, ProofError, Unavailable and StoreError."""

    employer: Employer
    devices: StaffDevices
    vault: Vault
    font: Path | None = None
    """A TrueType font for PDFs. The built-in font has only Western European letters."""

    async def access_statements(self, pid: bytes) -> list[AccessStatement]:
        """Return the access statements that disclose the reasons for emergency accesses to a patient."""
        return [AccessStatement.load(text) for text in await EmergencyReasons(self.employer.tables).of(pid)]

    async def accounting(self, text: str, form: DocumentFormat, separator: str = ",") -> bytes:
        """Return the accounting of disclosures for one of our own patients.

        The format `json` is the log with its proofs.
        """
        patient, ledger = await self.employer.patient(text), self.employer.ledger()
        if patient.organisation != self.employer.wallet().organisation:
            raise Rejected(Code.E_ROLE, "another organisation keeps this patient's records, and accounts for them")
        if form == "json":
            return await export_available_log(ledger, patient.did)
        log = await available_log(ledger, patient.did)
        names = {identifier: name for identifier, (name, _) in (await ledger.organisations()).items()}
        consents = await ledger.consents(patient.did)
        context = await self._log_context(log)
        rows = await trio.to_thread.run_sync(
            named, log.lines, names, patient.organisation, context, consents, log.released
        )
        gaps = await trio.to_thread.run_sync(AccessDetails(self.employer.tables).gaps)
        if form == "csv":
            losses = [*loss_sentences(log, ENGLISH), *lost_detail_sentences(gaps, log.lines, ENGLISH)]
            return await trio.to_thread.run_sync(to_csv, rows, separator, losses)
        custodian, chain = names[patient.organisation], ledger.founding.chain
        proven = ProvenLog(log.pid, custodian, chain, log.height, log.proven_ms, rows, log, detail_gaps=gaps)
        accounting = await trio.to_thread.run_sync(account, proven, ledger.time.now_ms())
        if form == "html":
            return await trio.to_thread.run_sync(to_html, accounting)
        try:
            return await trio.to_thread.run_sync(to_pdf, accounting, self.font)
        except InvalidInput as error:
            raise InvalidInput(
                "the PDF's font cannot write this text; save the web page and print that, "
                "or ask your operator to name a TrueType font in staff.font or --font (no font helps with Arabic "
                "or Hebrew)"
            ) from error

    async def _log_context(self, log: VerifiedLog) -> LogContext:
        tables = self.employer.tables
        cards, statements = await Cards(tables, self.employer.ledger).of(log.pid), await self.access_statements(log.pid)
        roles = await roles_of(self.employer.ledger(), log.lines)

        def collected() -> LogContext:
            context = LogContext.of(cards, self.vault.chart(log.pid), statements)
            names = {
                one.did: one.name for one in StaffNames(tables).of(filter(None, map(staff_in, log.lines))).values()
            }
            details = by_access(AccessDetails(tables).of(log.pid))
            return replace(context, people={**roles, **names, **context.people}, details=details)

        return await trio.to_thread.run_sync(collected)


__getattr__ = names_of(__name__)
