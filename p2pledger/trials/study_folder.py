"""A study's folder: what its sponsor writes, and in `papers/` what opens the chain's commitments.

    study.json  and the documents that it names      papers/study.id         its id on the chain
    report.json  what is to be published             papers/design-N.json    each version, with its salt
                                                     papers/cut-N.json, .jsonl   each data cut: its salt, its rows
                                                     papers/run-N.json, -output.json   each analysis with its results
                                                     papers/chain.json       what the chain says, with proofs
                                                     papers/rows-N.json      chosen rows of a cut, with proofs

A paper that the chain knows is never written over. Whoever has the folder can check the report; without `cut-N.*`
it shows only the chosen rows, and the others are not checked.
"""

import json
import os
import secrets
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from hashlib import blake2b, sha256
from pathlib import Path
from typing import Any

from p2pledger.primitives import merkle
from p2pledger.primitives.crypto import Domain, tagged_hash
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import read_json
from p2pledger.storage.files import create_new, make_private_folder, put_private, sync_folder
from p2pledger.trials.design import DESIGN_CHARACTERS_MAX, DesignPaper, canonical
from p2pledger.trials.rows import Row

RUN_CHARACTERS_MAX = 64 * 1024 * 1024


@dataclass(frozen=True, slots=True)
class CutPaper:
    """What opens a data cut."""

    root: bytes
    rows: int
    participants: int
    withdrawn: tuple[str, ...]
    """Who had consented once and is left out."""
    salt: bytes


@dataclass(frozen=True, slots=True)
class RunPaper:
    """What opens an analysis."""

    cut: int
    code: str
    """SHA-256 over its files."""
    environment: str
    output: Any
    salt: bytes

    @property
    def committed(self) -> bytes:
        return tagged_hash(Domain.TRIAL, self.salt + canonical(self.output))


class StudyFolder:
    """The files of one study."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.papers = root / "papers"

    @property
    def study(self) -> bytes:
        """Its id; raises InvalidInput where it was not registered from here."""
        try:
            return bytes.fromhex((self.papers / "study.id").read_text().strip())
        except (OSError, ValueError) as error:
            raise InvalidInput(f"{self.root} has no registered study: run 'trial register' there first") from error

    def text(self, name: str, characters_max: int = DESIGN_CHARACTERS_MAX) -> str:
        """Of one of its files; raises InvalidInput."""
        path = self.root / name
        try:
            if path.stat().st_size > 4 * characters_max:
                raise InvalidInput(f"{path} is longer than {characters_max} characters")
            return path.read_text(encoding="utf-8-sig")
        except (OSError, UnicodeDecodeError) as error:
            raise InvalidInput(f"{path} cannot be read: {error}") from error

    def begin(self, study: bytes, paper: DesignPaper) -> None:
        """Note the id and the first design of a study that the chain does not have yet."""
        self.keep_design(1, paper)
        self._keep("study.id", study.hex().encode() + b"\n")

    def _keep(self, name: str, data: bytes) -> None:
        """Durably: what the chain is told next can be opened by nothing else."""
        make_private_folder(self.papers)
        put_private(self.papers / name, data)
        sync_folder(self.papers)

    def keep_design(self, number: int, paper: DesignPaper) -> None:
        self._keep(f"design-{number}.json", paper.dump().encode())

    def design(self, number: int) -> DesignPaper:
        """The paper of a version; raises InvalidInput."""
        return DesignPaper.load(self.text(f"papers/design-{number}.json"))

    def keep_run(self, number: int, paper: RunPaper) -> None:
        parts = {"cut": paper.cut, "code": paper.code, "environment": paper.environment, "salt": paper.salt.hex()}
        self._keep(f"run-{number}-output.json", canonical(paper.output))
        self._keep(f"run-{number}.json", json.dumps(parts, indent=1).encode())

    def run(self, number: int) -> RunPaper:
        """The paper of an analysis; raises InvalidInput."""
        parts = self._paper(f"run-{number}.json")
        output = read_json(self.text(f"papers/run-{number}-output.json", RUN_CHARACTERS_MAX), "an analysis' output")
        try:
            salt = bytes.fromhex(parts["salt"])
            return RunPaper(int(parts["cut"]), str(parts["code"]), str(parts["environment"]), output, salt)
        except (KeyError, ValueError, TypeError) as error:
            raise InvalidInput(f"papers/run-{number}.json: {error!r}") from error

    def keep_cut(self, number: int, paper: CutPaper) -> None:
        """The rows lie there already (`RowsFile`)."""
        parts = {
            "root": paper.root.hex(),
            "rows": paper.rows,
            "participants": paper.participants,
            "withdrawn": list(paper.withdrawn),
            "salt": paper.salt.hex(),
        }
        self._keep(f"cut-{number}.json", json.dumps(parts, indent=1).encode())

    def cut(self, number: int) -> CutPaper:
        """The paper of a data cut; raises InvalidInput."""
        parts = self._paper(f"cut-{number}.json")
        try:
            root, salt = bytes.fromhex(parts["root"]), bytes.fromhex(parts["salt"])
            withdrawn = tuple(map(str, parts["withdrawn"]))
            return CutPaper(root, int(parts["rows"]), int(parts["participants"]), withdrawn, salt)
        except (KeyError, ValueError, TypeError) as error:
            raise InvalidInput(f"papers/cut-{number}.json: {error!r}") from error

    def rows(self, number: int) -> Iterator[bytes] | None:
        """The committed rows of a cut, as bytes; None where they are not shown."""
        path = self.papers / f"cut-{number}.jsonl"
        return _lines_of(path) if path.exists() else None

    def _paper(self, name: str) -> Mapping[str, Any]:
        parts = read_json(self.text(f"papers/{name}"), f"papers/{name}")
        if not isinstance(parts, dict):
            raise InvalidInput(f"papers/{name} is no JSON object")
        return parts

    def commit_rows(
        self, number: int, rows: Iterable[Row], withdrawn: frozenset[str], known: frozenset[str] | None
    ) -> CutPaper:
        """Write the rows of a new cut, without those who have withdrawn, and hash them on the way.

        `known`: who has ever consented; None: nobody was asked. Raises InvalidInput for others' rows. A cut that was
        begun and never reached the chain is written anew.
        """
        path = self.papers / f"cut-{number}.jsonl"
        salt, participants, left_out = secrets.token_bytes(32), set[str](), set[str]()
        leaves = Leaves(salt)
        path.unlink(missing_ok=True)
        create_new(path, b"", 0o600)
        with path.open("ab") as file:
            for row in rows:
                if row.participant in withdrawn:
                    left_out.add(row.participant)
                    continue
                if known is not None and row.participant not in known:
                    raise InvalidInput(f"participant {row.participant!r} has no consent card")
                participants.add(row.participant)
                data = row.bytes
                leaves.add(data)
                file.write(data + b"\n")
            file.flush()
            os.fsync(file.fileno())
        return CutPaper(leaves.root, leaves.count, len(participants), tuple(sorted(left_out)), salt)


class Leaves:
    """The Merkle tree over salted rows, while they come."""

    def __init__(self, salt: bytes) -> None:
        self._salt = salt
        self._hashes = bytearray()

    def add(self, row: bytes) -> None:
        self._hashes += merkle.leaf_hash(self.salt(self.count) + row)

    def salt(self, place: int) -> bytes:
        """Of one row; it says nothing of the others'."""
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
    """SHA-256 over the names and contents of files, and of all files in folders; raises InvalidInput."""
    hashed = sha256()
    files = [
        (file.relative_to(path.parent).as_posix(), file)
        for path in paths
        for file in (sorted(path.rglob("*")) if path.is_dir() else [path])
        if not file.is_dir() and "__pycache__" not in file.parts
    ]
    if not files:
        raise InvalidInput("there is no file of the analysis")
    for name, file in sorted(files):
        try:
            data = sha256(file.read_bytes()).digest()
        except OSError as error:
            raise InvalidInput(f"{file} cannot be read: {error.strerror}") from error
        hashed.update(len(name.encode()).to_bytes(4, "big") + name.encode() + data)
    return hashed.hexdigest()
