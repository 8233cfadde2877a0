"""Check that the rows of an original export are in the data cuts behind a report."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path

from p2pledger.applications.trials.exports.legacy import read_legacy_rows
from p2pledger.applications.trials.row_proofs import read_proven_rows
from p2pledger.applications.trials.rows import read_rows_of
from p2pledger.applications.trials.study_folder import StudyFolder
from p2pledger.client.plurals import counted
from p2pledger.health.trials import DataCut
from p2pledger.primitives.errors import InvalidInput, ProofError


@dataclass(frozen=True, slots=True)
class SourceMatch:
    """The data cuts in which the rows of an original export were found."""

    name: str
    rows: int
    cuts: Mapping[int, int]
    """For each data cut that has some of the export's rows, the number of its rows that are not in the export."""
    gaps: str | None = None
    """The parts of the export that could not be checked, if the rows are in a data cut made by release 0.2.0."""

    def describe(self) -> str:
        """Return a sentence that tells the verifier in which data cuts the export's rows were found."""
        rows = f"the only row of {self.name} is" if self.rows == 1 else f"all {self.rows} rows of {self.name} are"
        cuts = ", ".join(
            f"{number} (along with {counted(others, 'other row')})" if others else str(number)
            for number, others in self.cuts.items()
        )
        caveat = f", but only in part: release 0.2.0 did not commit to {self.gaps}" if self.gaps else ""
        return f"{rows} in data cut {cuts}{caveat}"


@dataclass(frozen=True, slots=True)
class AnalysedCuts:
    """The data cuts behind a report, after their rows have been checked against the chain."""

    folder: StudyFolder
    cuts: Mapping[int, DataCut]
    legacy: Sequence[int]
    """The numbers of the cuts that release 0.2.0 made."""

    def rows(self, number: int) -> Iterable[bytes]:
        """Return all rows of a data cut if the study's folder has them, or else the rows that have
        individual proofs.
        """
        return self.folder.rows(number) or read_proven_rows(self.folder, number, self.cuts[number])

    def find(self, path: Path, participant: str | None) -> SourceMatch:
        """Find every row of an original export in the analysed data cuts.

        Raise ProofError if a row is missing, or InvalidInput if the file is unreadable.
        """
        try:
            return self._match(path.name, (row.bytes for row in read_rows_of(path, participant)), self.cuts)
        except InvalidInput, ProofError:
            if self.legacy:
                with suppress(InvalidInput, ProofError, OSError):  # The error above describes the problem better.
                    rows, gaps = read_legacy_rows(path, participant)
                    return self._match(path.name, rows, self.legacy, gaps)
            raise

    def _match(self, name: str, rows: Iterator[bytes], numbers: Iterable[int], gaps: str | None = None) -> SourceMatch:
        hashes = [sha256(row).digest() for row in rows]
        if not hashes:
            raise InvalidInput(f"{name} has no rows")
        wanted, found, cuts = Counter(hashes), Counter[bytes](), {}
        for number in numbers:
            # A row that the export has twice must be in one cut twice, so the cuts' counts are not added up.
            present = Counter(hashed for row in self.rows(number) if (hashed := sha256(row).digest()) in wanted)
            present &= wanted
            if present - found:
                cuts[number] = self.cuts[number].rows - present.total()
            found |= present
        missing = []
        for place, hashed in enumerate(hashes, start=1):
            found[hashed] -= 1
            if found[hashed] < 0:
                missing.append(place)
        if missing:
            raise ProofError(
                f"source: {len(missing)} of {counted(len(hashes), 'row')} of {name} cannot be found in the analysed "
                f"data, starting with row {missing[0]}. Either the rows or the file's metadata differ, or the rows "
                "were left out of the cut or of this folder, for example because a participant withdrew"
            )
        return SourceMatch(name, len(hashes), cuts, gaps)
