"""Note the deaths that the hospital has reported, until a second organisation signs them for the chain."""

from collections.abc import Collection, Iterable
from dataclasses import dataclass

from p2pledger.custodian.patients.merges import MergeRows
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Rows
from p2pledger.health.consent.proxies import DeceasedMark
from p2pledger.health.records.commitments import commit
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.ids import Bytes16, Bytes32
from p2pledger.wallet.keyring import Custodian

DEATHS = "deaths"
"""The table of reported deaths: for each pid, the DeceasedMark that a second organisation must cosign."""
REPORTS = "reports of deaths"


class DeathReport(Record, frozen=True):
    """Where the note of a death came from."""

    about: Bytes16
    """The identity that was reported dead. Those merged with it get a note too."""
    day: str


@dataclass(frozen=True, slots=True)
class DeathRows:
    """The notes, inside one database transaction."""

    rows: Rows
    custodian: Custodian

    def report(self, pid: bytes) -> DeathReport | None:
        """Return the report behind a note. Notes of release 0.3.0 have none."""
        data = self.rows.get(REPORTS, pid)
        return None if data is None else decode(DeathReport, data, ROW_BYTES_MAX)

    def is_noted(self, pid: bytes) -> bool:
        """Return whether a patient is noted as dead."""
        data = self.rows.get(DEATHS, pid)
        return data is not None and decode(DeceasedMark, data, ROW_BYTES_MAX).is_deceased

    def note(self, pid: bytes, evidence: bytes, day: str) -> None:
        """Note the death of a patient, under all her identities."""
        for one in (pid, *MergeRows(self.rows).group(pid)):
            if not self.is_noted(one):
                self._mark(one, evidence, is_deceased=True)
            if one == pid or self.report(one) is None:
                self.rows.put(REPORTS, {one: encode(DeathReport(Bytes16(pid), day))})

    def withdraw(self, pid: bytes, evidence: bytes, separated: Collection[bytes]) -> None:
        """Withdraw the note of a patient's death, under all her identities but those `separated` on the chain."""
        duplicates = (one for one in MergeRows(self.rows).group(pid) if one not in separated)
        self.note_alive(filter(self.is_noted, (pid, *duplicates)), evidence)

    def note_alive(self, pids: Iterable[bytes], evidence: bytes) -> None:
        """Note that these identities are alive. That also contradicts a death that only the chain has."""
        for one in pids:
            self._mark(one, evidence, is_deceased=False)

    def follow_separation(self, group: Collection[bytes]) -> None:
        """Withdraw the deaths that one person's identities have only because she was merged with somebody else."""
        for one in group:
            if (report := self.report(one)) is not None and report.about not in group:
                self._mark(one, b"separated from " + report.about, is_deceased=False)

    def _mark(self, pid: bytes, evidence: bytes, *, is_deceased: bool) -> None:
        salt = b"".join(self.custodian.derived(encode(("death", pid, half))) for half in (0, 1))
        commitment = Bytes32(commit(salt, "application/octet-stream", evidence))
        self.rows.put(DEATHS, {pid: encode(DeceasedMark(Bytes16(pid), is_deceased, commitment))})
        self.rows.delete(REPORTS, [pid])
