"""Build the files of `audit export` for a patient, adding the names and details that the chain does not store."""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from p2pledger.client.export import verify_partial_export
from p2pledger.client.fresh import lasting_state
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.log_gaps import PartialLog
from p2pledger.client.partial_log import available_log, export_available_log
from p2pledger.custodian.daemon import own_vault
from p2pledger.health import state_keys
from p2pledger.health.i18n import ENGLISH, Language
from p2pledger.health.identity.directory import decode_identity
from p2pledger.home.files import read_text
from p2pledger.moved import names_of
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.json_text import read_json
from p2pledger.records.audit.access_details import by_access
from p2pledger.records.audit.accounting import ProvenLog, Suspension, account
from p2pledger.records.audit.balp import audit_bundle
from p2pledger.records.audit.csv_table import to_csv
from p2pledger.records.audit.disclosures import SLIP_CHARACTERS_MAX, AccessStatement, DescribedLine, LogContext, named
from p2pledger.records.audit.gaps import loss_sentences, lost_detail_sentences
from p2pledger.records.audit.readers import roles_of
from p2pledger.records.audit.report import html_in, pdf_in
from p2pledger.records.manifest import Manifest
from p2pledger.records.vault import Progress, silent
from p2pledger.records.wire.details_wire import AccessDetail, DetailGap
from p2pledger.sdk.connector import Connector
from p2pledger.wallet.consents import CARD_CHARACTERS_MAX, ConsentCard


@dataclass(frozen=True, slots=True)
class PatientLogExport:
    """The input files and settings with which one patient's access log is exported."""

    connection: Connector
    pid: bytes
    cards: tuple[Path, ...]
    slips: tuple[Path, ...]
    language: Language = ENGLISH
    """The language of the accounting of disclosures."""
    details: tuple[AccessDetail, ...] = ()
    """What the custodian's gateways have recorded."""
    separator: str = ","
    detail_gaps: tuple[DetailGap, ...] = ()
    """The periods for which `details` may be incomplete."""
    indexing: Progress = silent
    """Receives the progress if the vault has to be indexed first."""

    async def proofs(self, ledger: LedgerClient) -> tuple[bytes, PartialLog]:
        """Return the access log as a self-contained file with proofs, together with the verified log.

        Raise ProofError if the log does not verify.
        """
        data = await export_available_log(ledger, self.pid)
        return data, verify_partial_export(data, ledger.founding.chain)

    async def rows(self, ledger: LedgerClient) -> tuple[PartialLog, list[DescribedLine]]:
        """Return the verified access log, and its entries with all known names and details added.

        Raise InvalidInput if an input file is unusable.
        """
        openings = LogContext.of(
            [ConsentCard.load(read_text(path, CARD_CHARACTERS_MAX)) for path in self.cards],
            self._manifests(),
            [AccessStatement.load(read_text(path, SLIP_CHARACTERS_MAX)) for path in self.slips],
        )
        log = await available_log(ledger, self.pid)
        people = {**await roles_of(ledger, log.lines), **openings.people}
        openings = replace(openings, people=people, details=by_access(self.details))
        consents = await ledger.consents(self.pid)
        names = {identifier: name for identifier, (name, _) in (await ledger.organisations()).items()}
        return log, named(log.lines, names, await self._custodian(ledger), openings, consents, log.released)

    async def _custodian(self, ledger: LedgerClient) -> bytes:
        """Return the patient's custodian: --at for a wallet, otherwise the organisation in the proven state.

        Raise Rejected(E_NOT_FOUND) if the last checkpoint does not contain the patient.
        """
        if self.connection.wallet_file is not None:
            return self.connection.persona().organisation
        height, value = await lasting_state(ledger, state_keys.identity(self.pid))
        if (identity := decode_identity(value)) is None:
            raise Rejected(
                Code.E_NOT_FOUND, f"patient {self.pid.hex()} is not registered as of the checkpoint at height {height}"
            )
        return identity.organisation

    def _manifests(self) -> Iterator[Manifest]:
        """Yield the patient's manifests from the home's vault. Yield none when acting as a person."""
        if self.connection.wallet_file is None:
            vault = own_vault(self.connection.home(), self.connection.organisation().custodian, self.indexing)
            for batch in vault.batches():
                manifest = vault.manifest(batch)
                if manifest.pid == self.pid:
                    yield manifest

    def written(
        self,
        form: str,
        log: PartialLog,
        rows: list[DescribedLine],
        since_ms: int | None,
        addresses: Path | None,
        suspensions: tuple[Path, ...],
        font: Path | None,
    ) -> bytes:
        """Render the log in the given format. Raise InvalidInput for an unusable input file."""
        losses = [*loss_sentences(log, ENGLISH), *lost_detail_sentences(self.detail_gaps, log.lines, ENGLISH)]
        if form == "csv":
            return to_csv(rows, self.separator, losses)
        if form == "fhir":
            return audit_bundle(rows, self.connection.founding().chain, self.details, losses)
        return self._accounting(form, log, rows, since_ms, addresses, suspensions, font)

    def _accounting(
        self,
        form: str,
        log: PartialLog,
        rows: list[DescribedLine],
        since_ms: int | None,
        addresses: Path | None,
        suspensions: tuple[Path, ...],
        font: Path | None,
    ) -> bytes:

        custodian = rows[0].custodian if rows else self.language.say("accounting.custodian")
        proven = ProvenLog(log.pid, custodian, self.connection.founding().chain, log.height, log.proven_ms, rows, log)
        found = account(
            replace(proven, detail_gaps=self.detail_gaps),
            self.connection.session.now_ms(),
            from_ms=since_ms,
            addresses=None if addresses is None else _addresses(addresses),
            suspensions=[_suspension(path) for path in suspensions],
        )
        return html_in(self.language, found) if form == "html" else pdf_in(self.language, found, font)


def _addresses(path: Path) -> dict[str, str]:

    parts = read_json(read_text(path), f"JSON in {path}")
    if not isinstance(parts, dict) or not all(isinstance(address, str) for address in parts.values()):
        raise InvalidInput(f"{path} must contain a JSON object that maps names to addresses")
    return parts


def _suspension(path: Path) -> Suspension:

    return Suspension.load(read_text(path))


__getattr__ = names_of(__name__)
