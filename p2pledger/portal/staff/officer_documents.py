"""Provide a privacy officer's documents: reasons for emergency accesses, and a patient's accounting of disclosures.

The accounting is the same as that of `audit export`.
"""

from dataclasses import dataclass, replace
from typing import Literal

import trio

from p2pledger.audit.accounting import ProvenLog, account
from p2pledger.audit.csv_table import to_csv
from p2pledger.audit.disclosures import AccessStatement, DescribedLine, LogContext, named
from p2pledger.audit.readers import roles_of
from p2pledger.audit.report import to_html, to_pdf
from p2pledger.client.verify import VerifiedLog
from p2pledger.custodian.service.consent_cards import Cards
from p2pledger.custodian.service.emergency_reasons import EmergencyReasons
from p2pledger.portal.staff.devices import StaffDevices
from p2pledger.portal.staff.organisation import Employer
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.vault import Vault

PaperForm = Literal["html", "pdf", "csv", "json"]


@dataclass(frozen=True, slots=True)
class OfficerPapers:
    """Of one house. Its calls raise InvalidInput, ProofError, Unavailable and StoreError."""

    house: Employer
    devices: StaffDevices
    vault: Vault

    async def slips(self, pid: bytes) -> list[AccessStatement]:
        """What opens the reasons of a patient's emergencies."""
        return [AccessStatement.load(text) for text in await EmergencyReasons(self.house.tables).of(pid)]

    async def accounting(self, text: str, form: PaperForm) -> bytes:
        """Of one of the house's own patients; `json` is the log with its proofs."""
        patient, ledger = await self.house.patient(text), self.house.ledger()
        if patient.organisation != self.house.wallet().organisation:
            raise Rejected(Code.E_ROLE, "another organisation keeps this patient's records, and accounts for them")
        if form == "json":
            return await ledger.export_log(patient.did)
        log = await ledger.log(patient.did)
        names = {identifier: name for identifier, (name, _) in (await ledger.organisations()).items()}
        consents = await ledger.consents(patient.did)
        rows: list[DescribedLine] = named(
            log.lines, names, patient.organisation, await self._openings(log), consents, log.released
        )
        if form == "csv":
            return to_csv(rows)
        proven = ProvenLog(log.pid, names[patient.organisation], ledger.founding.chain, log.height, log.proven_ms, rows)
        return await trio.to_thread.run_sync(
            to_html if form == "html" else to_pdf, account(proven, ledger.time.now_ms())
        )

    async def _openings(self, log: VerifiedLog) -> LogContext:
        cards = await Cards(self.house.tables, self.house.ledger).of(log.pid)
        manifests = await trio.to_thread.run_sync(lambda: list(self.vault.chart(log.pid)))
        openings = LogContext.of(cards, manifests, await self.slips(log.pid))
        own = {bytes(one.did): one.name for one in await self.devices.all() if one.state != "waiting"}
        return replace(openings, people={**await roles_of(self.house.ledger(), log.lines), **own, **openings.people})
