"""Who judges at a house which records are sensitive: its own tables of codes and its own program, beside our table.

They lie in the folder `labels` of its home:

    *.csv          code system, code or the beginning of one (F1*), label
    HIV.*.json     a FHIR ValueSet: all its codes get the label that its name begins with
    ask            a program: it reads records, one a line, and answers each with a line of labels, as in PSY+R; an
                   empty line says that it does not know

Tables decide about codes, also against ours; the program only adds. What a record's source has marked stays restricted.
"""

import hashlib
import json
import os
import subprocess
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from p2pledger.client.plurals import counted
from p2pledger.fhir.code_tables import CodeTable, Labels, judge, labels_in, read_table, read_value_set
from p2pledger.fhir.default_codes import DEFAULT_CODES
from p2pledger.fhir.inheritance import Known, Related, inherited, nothing
from p2pledger.fhir.sensitivity import Label, by_reason, marks, restricted
from p2pledger.fhir.spans import Extracted
from p2pledger.health.records.commitments import FHIR_JSON
from p2pledger.primitives import limits
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.text import text_of

_PROGRAM = "ask"
_BYTES_MAX = 64 * 1024 * 1024


@dataclass(frozen=True, slots=True)
class Judged:
    """What was found of some records of one chart."""

    labels: Sequence[tuple[str, ...]]
    """Of each, with what it takes over from others."""
    unjudged: frozenset[int]
    """Which have clinical codes of which no table knows any, by their places."""
    by_reason: Sequence[tuple[str, ...]] = ()
    """The labels, told apart by `sensitivity.by_reason`, for chains whose rules can do so."""

    def between(self, first: int, end: int) -> "Judged":
        """Of the records from one place until before another, which count from 0 then."""
        unjudged = frozenset(place - first for place in self.unjudged if first <= place < end)
        return Judged(self.labels[first:end], unjudged, self.by_reason[first:end])


@dataclass(frozen=True, slots=True)
class Judges:
    """Tables, of which the first count most, and a program that is asked as well."""

    tables: tuple[CodeTable, ...] = (DEFAULT_CODES,)
    program: Path | None = None

    @staticmethod
    def of_folder(folder: Path) -> "Judges":
        """What lies in a folder, if it is there. Raises InvalidInput for a file that is none of the three."""
        if not folder.is_dir():
            return Judges()
        paths = [path for path in sorted(folder.iterdir()) if not path.name.startswith(".")]
        tables = [_table(path) for path in paths if path.name != _PROGRAM]
        program = folder / _PROGRAM
        if program in paths and not os.access(program, os.X_OK):
            raise InvalidInput(f"{program} cannot be run: chmod 700 {program}")
        return Judges((*tables, DEFAULT_CODES), program if program in paths else None)

    @property
    def names(self) -> tuple[str, ...]:
        """What a manifest says who judged."""
        tables = tuple(table.name for table in self.tables)
        if self.program is None:
            return tables
        return (f"{_PROGRAM}@{hashlib.sha256(self.program.read_bytes()).hexdigest()[:16]}", *tables)

    def label(
        self,
        items: Sequence[Extracted],
        earlier: Callable[[], Iterable[Known]] = nothing,
        identified: Callable[[], Iterable[Known]] = nothing,
    ) -> Judged:
        """The labels of records of one chart, with the others of that chart as `inherited` wants them.

        Raises InvalidInput as `ask` does.
        """
        own, related, unjudged = list[set[Label]](), list[Related](), set[int]()
        for item, answer in zip(items, self.ask(items), strict=True):
            found, is_unjudged = judge(item.resource, self.tables)
            marked = marks(item.resource) | marks({"meta": item.around.get("meta")})
            own.append(found | marked | set(answer or ()))
            related.append(Related.of(item))
            if is_unjudged and answer is None:
                unjudged.add(len(related) - 1)
        judged = inherited(related, own, earlier, identified)
        return Judged([*map(restricted, judged)], frozenset(unjudged), [*map(by_reason, judged)])

    def ask(self, items: Sequence[Extracted]) -> Sequence[Labels | None]:
        """What the program says of each record; None where it does not know. Raises InvalidInput where it fails."""
        if self.program is None:
            return [None] * len(items)
        answers, lines, size = list[Labels | None](), list[bytes](), 0
        for line in map(_line, items):
            if size + len(line) > limits.FHIR_FILE_BYTES_MAX and lines:
                answers += self._answers(lines)
                lines, size = [], 0
            lines.append(line)
            size += len(line)
        return answers + self._answers(lines)

    def _answers(self, lines: Sequence[bytes]) -> list[Labels | None]:
        """Of one call of the program: it gets no more than fits into memory."""
        assert self.program is not None, "asked for by `ask` alone"
        try:
            done = subprocess.run([self.program], input=b"".join(lines), capture_output=True, check=False)  # noqa: S603 -- the house's own
        except OSError as error:
            raise InvalidInput(f"{self.program} cannot be run: {error.strerror}") from error
        if done.returncode:
            said = done.stderr.decode(errors="replace").strip().splitlines()[-1:]
            raise InvalidInput(f"{self.program} failed with status {done.returncode}: {''.join(said)}")
        answers = done.stdout.decode(errors="replace").splitlines()
        if len(answers) != len(lines):
            raise InvalidInput(
                f"{self.program} was asked about {counted(len(lines), 'record')} "
                f"and answered {counted(len(answers), 'line')}"
            )
        return [
            labels_in(answer, f"{self.program}, line {number}") if answer.strip() else None
            for number, answer in enumerate(answers, start=1)
        ]


def _line(item: Extracted) -> bytes:
    """The resource, or the one that describes a document."""
    data = item.data if item.media_type == FHIR_JSON else json.dumps(item.resource).encode()
    return data.replace(b"\r", b" ").replace(b"\n", b" ") + b"\n"


def _table(path: Path) -> CodeTable:
    if path.suffix.lower() not in (".csv", ".json") or not path.is_file():
        raise InvalidInput(f"{path} is no table of codes: it must be a .csv, or a value set like HIV.hospital.json")
    text = text_of(path.read_bytes(), str(path), _BYTES_MAX)
    if path.suffix.lower() == ".csv":
        return read_table(text, path.name)
    return read_value_set(text, path.name, path.name.split(".")[0])
