"""Read and write the files in a study's folder.

The sponsor writes `study.json`, the documents that it names, and `report.json`. The files in `papers/` are generated,
and hold the salts and the values behind the commitments on the chain:

    study.id                        the study's id on the chain
    design-N.json                   each version of the design, with its salt
    cut-N.json, cut-N.jsonl         each data cut: its salt and its rows
    run-N.json, run-N-output.json   each analysis and its results
    chain.json                      the study's history on the chain, with proofs
    rows-N.json                     selected rows of a cut, with proofs

A file is never overwritten once its commitment is on the chain. Anybody who has the folder can verify the report.
Without `cut-N.*`, only the selected rows are disclosed and checked.
"""

import json
import os
import secrets
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from hashlib import blake2b, sha256
from pathlib import Path
from typing import Any

from p2pledger.applications.trials.design import DESIGN_CHARACTERS_MAX, DesignVersion, canonical
from p2pledger.applications.trials.rows import ROW_FORMAT, Row
from p2pledger.home.files import create_new, make_private_folder, put_private, sync_folder
from p2pledger.home.paths import exists, glob, is_dir
from p2pledger.primitives import merkle
from p2pledger.primitives.crypto import Domain, tagged_hash
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import read_json
from p2pledger.primitives.text import text_of

RUN_CHARACTERS_MAX = 64 * 1024 * 1024


@dataclass(frozen=True, slots=True)
class CutSummary:
    """The summary of a data cut, with the salt needed to check its on-chain commitment."""

    root: bytes
    rows: int
    participants: int
    withdrawn: tuple[str, ...]
    """The participants whose rows were left out because their consent no longer holds."""
    salt: bytes
    row_format: int = ROW_FORMAT
    """How the exports were turned into rows; see `rows.ROW_FORMAT`."""


@dataclass(frozen=True, slots=True)
class AnalysisSummary:
    """An analysis and its results, with the salt needed to check its on-chain commitment."""

    cut: int
    code: str
    """The `code_hash` of the analysis code."""
    environment: str
    output: Any
    salt: bytes

    @property
    def committed(self) -> bytes:
        """The salted commitment to the results."""
        return tagged_hash(Domain.TRIAL, self.salt + canonical(self.output))


class StudyFolder:
    """The files of one study."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.papers = root / "papers"

    @property
    def study(self) -> bytes:
        """The study's id. Raises InvalidInput if the study was not registered from this folder."""
        try:
            return bytes.fromhex((self.papers / "study.id").read_text().strip())
        except (OSError, ValueError) as error:
            raise InvalidInput(f"{self.root} has no registered study: run 'trial register' there first") from error

    def text(self, name: str, characters_max: int = DESIGN_CHARACTERS_MAX) -> str:
        """Return the text of a file in the folder. Raise InvalidInput if it is unreadable or too large."""
        path = self.root / name
        try:
            if path.stat().st_size > 4 * characters_max:
                raise InvalidInput(f"{path} is longer than {characters_max} characters")
            return text_of(path.read_bytes(), str(path), 4 * characters_max)
        except OSError as error:
            raise InvalidInput(f"{path} cannot be read: {error.strerror}") from error

    def begin(self, study: bytes, paper: DesignVersion) -> None:
        """Save the id and the first design of a study that is about to be registered."""
        self.keep_design(1, paper)
        self._keep("study.id", study.hex().encode() + b"\n")

    def _keep(self, name: str, data: bytes) -> None:
        """Write a file durably. Without it, the commitment that is submitted next could never be opened."""
        make_private_folder(self.papers)
        put_private(self.papers / name, data)
        sync_folder(self.papers)

    def keep_design(self, number: int, paper: DesignVersion) -> None:
        """Save a version of the design."""
        self._keep(f"design-{number}.json", paper.dump().encode())

    def design(self, number: int) -> DesignVersion:
        """Load a version of the design. Raises InvalidInput."""
        return DesignVersion.load(self.text(f"papers/design-{number}.json", RUN_CHARACTERS_MAX))

    def keep_run(self, number: int, paper: AnalysisSummary) -> None:
        """Save an analysis and its results."""
        parts = {"cut": paper.cut, "code": paper.code, "environment": paper.environment, "salt": paper.salt.hex()}
        self._keep(f"run-{number}-output.json", canonical(paper.output))
        self._keep(f"run-{number}.json", json.dumps(parts, indent=1).encode())

    def run(self, number: int) -> AnalysisSummary:
        """Load an analysis and its results. Raises InvalidInput."""
        parts = self._paper(f"run-{number}.json")
        output = read_json(self.text(f"papers/run-{number}-output.json", RUN_CHARACTERS_MAX), "a results file")
        try:
            salt = bytes.fromhex(parts["salt"])
            return AnalysisSummary(int(parts["cut"]), str(parts["code"]), str(parts["environment"]), output, salt)
        except (KeyError, ValueError, TypeError) as error:
            raise InvalidInput(f"papers/run-{number}.json is damaged ({error!r}); restore it from a backup") from error

    def keep_cut(self, number: int, paper: CutSummary) -> None:
        """Save the summary of a data cut whose rows `commit_rows` has written."""
        parts = {
            "root": paper.root.hex(),
            "rows": paper.rows,
            "participants": paper.participants,
            "withdrawn": list(paper.withdrawn),
            "salt": paper.salt.hex(),
            "row_format": paper.row_format,
        }
        self._keep(f"cut-{number}.json", json.dumps(parts, indent=1).encode())

    def cut(self, number: int) -> CutSummary:
        """Load the summary of a data cut. Raises InvalidInput."""
        parts = self._paper(f"cut-{number}.json")
        try:
            root, salt = bytes.fromhex(parts["root"]), bytes.fromhex(parts["salt"])
            withdrawn = tuple(map(str, parts["withdrawn"]))
            row_format = int(parts.get("row_format", 1))
            return CutSummary(root, int(parts["rows"]), int(parts["participants"]), withdrawn, salt, row_format)
        except (KeyError, ValueError, TypeError) as error:
            raise InvalidInput(f"papers/cut-{number}.json is damaged ({error!r}); restore it from a backup") from error

    def rows(self, number: int) -> Iterator[bytes] | None:
        """Return the encoded rows of a cut, or None if the folder does not include them."""
        path = self.papers / f"cut-{number}.jsonl"
        return _lines_of(path) if exists(path) else None

    def _paper(self, name: str) -> Mapping[str, Any]:
        parts = read_json(self.text(f"papers/{name}"), f"papers/{name}")
        if not isinstance(parts, dict):
            raise InvalidInput(f"papers/{name} is not a JSON object")
        return parts

    def commit_rows(
        self, number: int, rows: Iterable[Row], withdrawn: frozenset[str], known: frozenset[str] | None
    ) -> CutSummary:
        """Write and hash the rows of a new cut, leaving out the participants in `withdrawn`.

        `known` lists everybody who has ever consented, or is None if consents are not checked. Raises InvalidInput for
        anybody else's row, and if no row remains; nothing is left on disk then. The rows of an earlier attempt that
        never reached the chain are replaced.
        """
        path = self.papers / f"cut-{number}.jsonl"
        path.unlink(missing_ok=True)
        create_new(path, b"", 0o600)
        try:
            return _write_rows(path, rows, withdrawn, known)
        except BaseException:
            path.unlink()
            raise


def _write_rows(path: Path, rows: Iterable[Row], withdrawn: frozenset[str], known: frozenset[str] | None) -> CutSummary:
    salt, participants, left_out = secrets.token_bytes(32), set[str](), set[str]()
    leaves = RowLeaves(salt)
    with path.open("ab") as file:
        for row in rows:
            if row.participant in withdrawn:
                left_out.add(row.participant)
                continue
            if known is not None and row.participant not in known:
                raise InvalidInput(f"participant {row.participant!r} has no consent card; add it, or remove the rows")
            participants.add(row.participant)
            data = row.bytes
            leaves.add(data)
            file.write(data + b"\n")
        file.flush()
        os.fsync(file.fileno())
    if not participants:
        reason = "every participant has withdrawn" if left_out else "there are no rows"
        raise InvalidInput(f"the data cut would be empty, because {reason}")
    return CutSummary(leaves.root, leaves.count, len(participants), tuple(sorted(left_out)), salt)


class RowLeaves:
    """The leaves of a cut's Merkle tree, built one salted row at a time."""

    def __init__(self, salt: bytes) -> None:
        self._salt = salt
        self._hashes = bytearray()

    def add(self, row: bytes) -> None:
        """Append the leaf for the next row."""
        self._hashes += merkle.leaf_hash(self.salt(self.count) + row)

    def salt(self, place: int) -> bytes:
        """Return the salt of one row of a data cut. It reveals nothing about the other rows' salts."""
        return blake2b(place.to_bytes(8, "big"), key=self._salt, digest_size=32, person=b"p2pl/trial-row/1").digest()

    @property
    def count(self) -> int:
        return len(self._hashes) // 32

    @property
    def root(self) -> bytes:
        return merkle.root_of_hashes(self.hashes)

    @property
    def hashes(self) -> list[bytes]:
        return [bytes(self._hashes[at : at + 32]) for at in range(0, len(self._hashes), 32)]


def _lines_of(path: Path) -> Iterator[bytes]:
    with path.open("rb") as file:
        for line in file:
            yield line.rstrip(b"\n")


def code_hash(paths: Iterable[Path]) -> str:
    """Hash the names and contents of files, including all files in folders, with SHA-256. Raises InvalidInput."""
    hashed = sha256()
    files = [
        (file.relative_to(path.parent).as_posix(), file)
        for path in paths
        for file in (sorted(glob(path, "**/*")) if is_dir(path) else [path])
        if not is_dir(file) and "__pycache__" not in file.parts
    ]
    if not files:
        raise InvalidInput("the analysis code contains no files; check --code")
    for name, file in sorted(files):
        try:
            data = sha256(file.read_bytes()).digest()
        except OSError as error:
            raise InvalidInput(f"{file} cannot be read: {error.strerror}") from error
        hashed.update(len(name.encode()).to_bytes(4, "big") + name.encode() + data)
    return hashed.hexdigest()
