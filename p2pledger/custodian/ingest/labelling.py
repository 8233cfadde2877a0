"""Decide which records are sensitive, using the built-in code table and an organisation's own tables and program.

The organisation's files are in the folder `labels` of its home:

    *.csv          rows of code system, code or code prefix (F1*), and label
    HIV.*.json     a FHIR ValueSet, whose codes all get the label that the file name begins with
    *.toml         a table that `labels build` has derived from a release
    ask            a program that reads one record per line and replies to each with a line of labels, such as PSY+R,
                   or with an empty line if it does not know
    settings.toml  inheritance = "narrow", "standard" or "wide" says how far the diagnoses of a visit reach;
                   unexamined_files = "restricted" restricts scans and other files that have no codes

One more table, `unclassified.csv`, lies beside that folder (`unclassified_file`), as does `label-defaults.toml`.

The organisation's tables override the built-in one. The program can only add labels. A record that its source marked as
sensitive always stays restricted.
"""

import hashlib
import json
import os
import subprocess
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache, partial
from pathlib import Path

from p2pledger.client.plurals import counted
from p2pledger.custodian.ingest.label_settings import DEFAULTS, SETTINGS, LabelSettings
from p2pledger.health.fhir.attachments import FileLinks
from p2pledger.health.fhir.code_tables import (
    UNCLASSIFIED,
    CodeTable,
    Labels,
    judge,
    labels_in,
    tag_labels,
)
from p2pledger.health.fhir.default_codes import DEFAULT_CODES
from p2pledger.health.fhir.file_contents import findings_in
from p2pledger.health.fhir.identity import source_of
from p2pledger.health.fhir.inheritance import (
    EarlierRecord,
    RecordLinks,
    inherited,
    nothing,
    without_coded_diagnoses,
    without_diagnoses,
)
from p2pledger.health.fhir.own_tables import read_table, read_value_set, table_name
from p2pledger.health.fhir.sensitivity import Label, by_reason, marks, plain, restricted
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.fhir.table_files import TableFile
from p2pledger.health.records.commitments import FHIR_JSON
from p2pledger.home.paths import exists, is_dir, is_file
from p2pledger.primitives import limits
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.text import text_of

_PROGRAM, _INSIDE = "ask", "labels/"
PROGRAM_FILE, _SETTINGS_FILE = _INSIDE + _PROGRAM, _INSIDE + SETTINGS
_BESIDE = (UNCLASSIFIED, DEFAULTS)
_BYTES_MAX = 64 * 1024 * 1024
_LARGE_BYTES, _DERIVED_KEPT = 1024 * 1024, 6


class LabellingFailed(InvalidInput):
    """The organisation's label files or its program are at fault. Only an operator can correct that, not a writer."""


@dataclass(frozen=True, slots=True)
class RecordFacts:
    """All that the rule of inheritance needs to know about one record. The sets are never changed."""

    links: RecordLinks
    own: set[Label]
    direct: set[Label]
    """Those of its own labels that are not due to the diagnoses that a visit lists."""
    is_unjudged: bool
    files: FileLinks | None = None
    """Its server and its links to files, if it is a Binary or refers to one."""
    of_person: frozenset[Label] = frozenset()
    """A Patient's security labels, which the Patients of merged charts share."""


def spread(
    facts: Sequence[RecordFacts],
    earlier: Callable[[], Iterable[EarlierRecord]] = nothing,
    identified: Callable[[], Iterable[EarlierRecord]] = nothing,
    *,
    is_wide: bool,
    is_narrow: bool = False,
) -> list[set[Label]]:
    """Return each record's labels, including those that it inherits. The other arguments are as for `inherited`."""
    links, own, direct = [one.links for one in facts], [one.own for one in facts], [one.direct for one in facts]
    labels = inherited(links, own, earlier, identified, direct=direct, is_wide=is_wide, is_narrow=is_narrow)
    for index in _unclaimed_files(facts):
        labels[index].add("R")
    return labels


def _unclaimed_files(facts: Sequence[RecordFacts]) -> Iterator[int]:
    """Yield the position of each Binary whose id records mean only on other servers, so that it belongs to none."""
    files = {index: one.files.source for index, one in enumerate(facts) if one.files and one.links.kind == "Binary"}
    referrers = defaultdict[str, list[FileLinks | None]](list)
    for one in facts if files else ():
        for name in (name for kind, name in one.links.references if kind in (None, "Binary")):
            referrers[name].append(one.files)
    for index, source in files.items():
        found = [(name, one) for name in facts[index].links.names for one in referrers.get(name, ())]
        if found and all(one is not None and one.means_another(name, source) for name, one in found):
            yield index


@dataclass(frozen=True, slots=True)
class LabellingResult:
    """The labels that were found for some records of one chart."""

    labels: Sequence[tuple[str, ...]]
    """The labels of each record, including those that it inherits from others."""
    unjudged: frozenset[int]
    """The positions of the records that have clinical codes, none of which is in any sensitivity code table."""
    by_reason: Sequence[tuple[str, ...]] = ()
    """The labels with implied ones marked (`sensitivity.by_reason`), for protocol versions that support this."""

    @staticmethod
    def of(facts: Sequence[RecordFacts], labels: Sequence[set[Label]]) -> "LabellingResult":
        """Build the result from the records' facts, and from what `spread` returned for them."""
        unjudged = frozenset(place for place, one in enumerate(facts) if one.is_unjudged)
        return LabellingResult([*map(restricted, labels)], unjudged, [*map(by_reason, labels)])

    def with_labels(self, added: Mapping[int, set[Label]]) -> "LabellingResult":
        """Add labels to the records at some positions. The result has its `labels` as `by_reason` writes them."""
        labels = [by_reason({*plain(x), *added[at]}) if added.get(at) else x for at, x in enumerate(self.labels)]
        return LabellingResult(labels, self.unjudged, labels)

    def between(self, first: int, end: int) -> "LabellingResult":
        """Return the results for the records from `first` up to but excluding `end`, renumbered from 0."""
        unjudged = frozenset(place - first for place in self.unjudged if first <= place < end)
        return LabellingResult(self.labels[first:end], unjudged, self.by_reason[first:end])


@dataclass(frozen=True, slots=True)
class LabellingPolicy:
    """Code tables in order of precedence, and an optional labelling program."""

    tables: tuple[CodeTable, ...] = (DEFAULT_CODES,)
    program: Path | None = None
    is_wide: bool = False
    """Whether the wide rule of inheritance applies (`fhir.inheritance`)."""
    restricts_unexamined: bool = False
    """Whether a record is restricted if it has a file that cannot be examined (`fhir.file_contents`)."""
    unclassified_percent_max: float = LabelSettings().unclassified_percent_max
    waiting_tags: tuple[tuple[str, str], ...] = ()
    """The security labels that have been listed with a `?`."""
    is_narrow: bool = False
    """Whether the narrow rule of inheritance applies."""
    stated_inheritance: str | None = None
    """The rule that `settings.toml` names, as opposed to a default."""

    @staticmethod
    def of_folder(folder: Path) -> "LabellingPolicy":
        """Load a `labels` folder, if it exists. Raises InvalidInput for a file that is not a table or the program."""
        paths = {name: label_path(folder, name) for name in label_names(folder)}
        for path in (one for one in paths.values() if not is_file(one)):
            raise _not_a_table(path)
        return LabellingPolicy.of_files({name: _content(path) for name, path in paths.items()}, folder)

    @staticmethod
    def of_files(contents: Mapping[str, bytes], folder: Path) -> "LabellingPolicy":
        """Like `of_folder`, for the content of its files by their `label_names`."""
        names = sorted(contents.keys() - {PROGRAM_FILE, _SETTINGS_FILE, DEFAULTS}, key=_precedence)
        tables = [_table(label_path(folder, name), contents[name]) for name in names]
        program = folder / _PROGRAM if PROGRAM_FILE in contents else None
        if program is not None and not os.access(program, os.X_OK):
            raise InvalidInput(f"{program} is not executable; run: chmod 700 {program}")
        settings = LabelSettings.parse(contents.get(_SETTINGS_FILE, b""), folder / SETTINGS)
        defaults = LabelSettings.parse(contents.get(DEFAULTS, b""), label_path(folder, DEFAULTS))
        inheritance = settings.inheritance or defaults.inheritance
        return LabellingPolicy(
            (*(table for table in tables if not table.is_empty), DEFAULT_CODES),  # Not those with only `?` rows.
            program,
            is_wide=inheritance == "wide",
            is_narrow=inheritance == "narrow",
            stated_inheritance=settings.inheritance,
            restricts_unexamined=settings.unexamined_files == "restricted",
            unclassified_percent_max=settings.unclassified_percent_max,
            waiting_tags=tuple(tag for table in tables for tag in table.waiting_tags),
        )

    @property
    def names(self) -> tuple[str, ...]:
        """The names under which a manifest records the tables and the program that labelled it."""
        tables = (*(table.name for table in self.tables), *(["wide-inheritance"] if self.is_wide else []))
        tables += ("narrow-inheritance",) if self.is_narrow else ()
        tables += ("unexamined-files-restricted",) if self.restricts_unexamined else ()
        if self.program is None:
            return tables
        return (f"{_PROGRAM}@{hashlib.sha256(self.program.read_bytes()).hexdigest()[:16]}", *tables)

    def label(
        self,
        items: Sequence[ExtractedResource],
        earlier: Callable[[], Iterable[EarlierRecord]] = nothing,
        identified: Callable[[], Iterable[EarlierRecord]] = nothing,
    ) -> LabellingResult:
        """Label records of one chart. `earlier` and `identified` supply the rest of the chart, as for `inherited`.

        Raises InvalidInput as `ask` does.
        """
        facts = self.facts(items)
        return LabellingResult.of(
            facts, spread(facts, earlier, identified, is_wide=self.is_wide, is_narrow=self.is_narrow)
        )

    def facts(self, items: Sequence[ExtractedResource]) -> list[RecordFacts]:
        """Judge each record by itself. Raises InvalidInput as `ask` does."""
        found = []
        for item, answer in zip(items, self.ask(items), strict=True):
            own, is_unjudged = self.own_labels(item, answer)
            links = RecordLinks.of(item)
            has_files = links.kind == "Binary" or any(kind == "Binary" for kind, _ in links.references)
            files = FileLinks.of(item.resource, source_of(item)) if has_files else None
            direct = self.direct_labels(item, answer, own)
            found.append(RecordFacts(links, own, direct, is_unjudged, files, self.person_labels(item)))
        return found

    def person_labels(self, item: ExtractedResource) -> frozenset[Label]:
        """Return the labels in a Patient's `meta`. They are about the person, so they hold for her duplicates too."""
        if item.resource_type != "Patient":
            return frozenset()
        return frozenset(marks({"meta": item.resource.get("meta")}, tag_labels(self.tables)) - {"N"})

    def own_labels(self, item: ExtractedResource, answer: Labels | None) -> tuple[set[Label], bool]:
        """Return a record's labels from its clinical codes, security tags and files, and the program's `answer`.

        The second value says whether the record has clinical codes that neither a code table nor the program knows.
        """
        found, is_unjudged = item.derived(_by_content, self.tables)
        marked = self.bundle_labels(item)
        if self.restricts_unexamined and not all(one.is_examined for one in item.derived(findings_in)):
            marked.add("R")
        return marked.union(found, answer or ()) - {"N"}, is_unjudged and answer is None

    def bundle_labels(self, item: ExtractedResource) -> set[Label]:
        """Return the sensitive labels of the Bundle that a record came in."""
        return marks({"meta": item.around["meta"]}, tag_labels(self.tables)) - {"N"} if "meta" in item.around else set()

    def direct_labels(self, item: ExtractedResource, answer: Labels | None, own: set[Label]) -> set[Label]:
        """Return those of a record's `own` labels that are not due to the diagnoses that a visit lists."""
        part = without_diagnoses(without_coded_diagnoses(item) if self.is_narrow else item) if own else item
        return own if part is item else own & self.own_labels(part, answer)[0]

    def ask(self, items: Sequence[ExtractedResource]) -> Sequence[Labels | None]:
        """Run the organisation's labelling program, and return its labels for each record.

        A result is None where the program does not know. Raises LabellingFailed if the program fails.
        """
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
        """Run the program once. The caller limits `lines` to what fits into memory."""
        assert self.program is not None, "only `ask` calls this, and it checks for a program"
        try:
            done = subprocess.run([self.program], input=b"".join(lines), capture_output=True, check=False)  # noqa: S603 -- the organisation's own program
        except OSError as error:
            raise LabellingFailed(f"{self.program} cannot be run: {error.strerror}") from error
        if done.returncode:
            said = done.stderr.decode(errors="replace").strip().splitlines()[-1:]
            raise LabellingFailed(f"{self.program} failed with status {done.returncode}: {''.join(said)}")
        answers = done.stdout.decode(errors="replace").splitlines()
        if len(answers) != len(lines):
            raise LabellingFailed(
                f"{self.program} was asked about {counted(len(lines), 'record')} "
                f"and answered {counted(len(answers), 'line')}"
            )
        try:
            return [
                labels_in(answer, f"{self.program}, line {number}") if answer.strip() else None
                for number, answer in enumerate(answers, start=1)
            ]
        except InvalidInput as error:
            raise LabellingFailed(str(error)) from error


def _by_content(item: ExtractedResource, tables: Sequence[CodeTable]) -> tuple[Labels, bool]:
    found, is_unjudged = judge(item.resource, tables)
    for file in item.derived(findings_in):
        found |= judge(file.coded, tables)[0] | marks(file.coded, tag_labels(tables))
    return tuple(found | marks(item.resource, tag_labels(tables))), is_unjudged


def _line(item: ExtractedResource) -> bytes:
    """Return a resource as one line. For a document, that is the resource that describes it."""
    data = item.data if item.media_type == FHIR_JSON else json.dumps(item.resource).encode()
    return data.replace(b"\r", b" ").replace(b"\n", b" ") + b"\n"


def label_names(folder: Path) -> list[str]:
    """Return the names of the files that make up a folder's policy, such as `labels/own.csv`."""
    inside = [path.name for path in folder.iterdir() if not path.name.startswith(".")] if is_dir(folder) else []
    return [*(_INSIDE + name for name in sorted(inside)), *(x for x in _BESIDE if exists(folder.with_name(x)))]


def label_path(folder: Path, name: str) -> Path:
    """Return the path for one of the `label_names`."""
    return folder.with_name(name) if name in _BESIDE else folder / name.removeprefix(_INSIDE)


def _not_a_table(path: Path) -> InvalidInput:
    return InvalidInput(f"{path} is not a code table: it must be a .csv file or a ValueSet like HIV.hospital.json")


def _precedence(name: str) -> tuple[bool, bool, str]:
    """Order the tables so that what people wrote comes before what was derived."""
    return name.lower().endswith(".toml"), name == UNCLASSIFIED, name


def _content(path: Path) -> bytes:
    """Read a file. The custodian loads its policy for every write, so a large derived table is read only once."""
    status = path.stat()
    if path.suffix != ".toml" or status.st_size < _LARGE_BYTES:
        return path.read_bytes()
    return _reader_of(path)((status.st_ino, status.st_size, status.st_ctime_ns))


@lru_cache(maxsize=_DERIVED_KEPT)
def _reader_of(path: Path) -> Callable[[tuple[int, ...]], bytes]:
    """Return a function that reads the file again only if it is given another time stamp."""
    return lru_cache(maxsize=1)(lambda _stamp: path.read_bytes())


@lru_cache(maxsize=_DERIVED_KEPT)
def _parser_of(path: Path) -> Callable[[bytes], CodeTable]:
    """Return a parser that keeps only the file's latest table, because each can take over 100 MiB."""
    return lru_cache(maxsize=1)(partial(_derived_table, path.name))


def _derived_table(name: str, data: bytes) -> CodeTable:
    text = text_of(data, name, _BYTES_MAX)
    return TableFile.parse(text, name).table(table_name(name, text))


def _table(path: Path, data: bytes) -> CodeTable:
    if path.suffix.lower() == ".toml":
        return _parser_of(path)(data)
    if path.suffix.lower() not in (".csv", ".json"):
        raise _not_a_table(path)
    text = text_of(data, str(path), _BYTES_MAX)
    if path.suffix.lower() == ".csv":
        return read_table(text, path.name)
    return read_value_set(text, path.name, path.name.split(".")[0])
