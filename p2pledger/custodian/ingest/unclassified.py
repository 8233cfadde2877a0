"""Count the codes and security labels that no table knows, and list them in a file for the organisation to classify.

The file is an ordinary code table, whose new rows have the label `?`. It lies beside the `labels` folder, because
earlier releases would refuse to start with such rows inside. The file is not encrypted and no erasure reaches it,
so it gets no text that could be about one patient. Some senders put free text into a code's display name, so a name is
written only if the records of two patients have it.
"""

import csv
import io
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from p2pledger.client.plurals import counted
from p2pledger.fhir.code_tables import (
    COLUMNS,
    NO_SYSTEM,
    TAG,
    UNCLASSIFIED,
    UNDECIDED,
    CodeTable,
    is_clinical_system,
    is_known,
    tag_labels,
)
from p2pledger.fhir.concepts import concepts
from p2pledger.fhir.file_contents import findings_in
from p2pledger.fhir.sensitivity import unknown_marks
from p2pledger.fhir.spans import ExtractedResource, Resource
from p2pledger.fhir.subjects import subjects_of
from p2pledger.primitives.errors import InvalidInput, StoreError
from p2pledger.primitives.table import read_rows
from p2pledger.primitives.text import text_of
from p2pledger.storage.files import put_private, sync_folder

_SHOWN_MAX = 10
_UNDECIDED_MAX = 2_000
"""The most rows of codes that wait in the file. Nobody classifies more at once, and every ingest has to read them."""
_BYTES_MAX = 64 * 1024 * 1024
_NAME_MAX = 200
_VARIANTS_MAX = 8
"""How many display names are remembered for one code. A code with more of them has free text there."""
_HEADER = "system,code,label,records,name"
_INTRODUCTION = """\
# Replace each ? with N (ordinary) or with labels such as HIV or PSY or R. Rows with a ? have no effect.
# A row whose system begins with tag: is a security label. Its records are restricted until you classify it.
"""


class UnknownCode(NamedTuple):
    """A code or security label, as a table's row would name it."""

    system: str
    code: str


class CodeSurvey:
    """The unknown codes and security labels in the records that were added so far."""

    def __init__(self, tables: Sequence[CodeTable]) -> None:
        self._tables = tables
        self.records = self.coded = self.unknown = 0
        """The numbers of records, of their coded concepts, and of those concepts that have no known code."""
        self.unexamined = 0
        """The number of records that have a file whose content cannot be examined."""
        self.codes, self.tags = Counter[UnknownCode](), Counter[UnknownCode]()
        """The number of records that have each."""
        self._first_seen = defaultdict[UnknownCode, dict[str, frozenset[str]]](dict)
        """For each display name of a code, the subjects of the first record that had it."""
        self._names = defaultdict[UnknownCode, str](str)
        """The display names that several patients share."""

    def add(self, items: Iterable[ExtractedResource], patient: str | None = None) -> None:
        """Count the codes and security labels of these records. Name the `patient` if they are all from one chart."""
        for item in items:
            subjects = subjects_of(item.resource).names if patient is None else frozenset([patient])
            self.records += 1
            files = item.derived(findings_in)
            self.unexamined += not all(one.is_examined for one in files)
            coded = [item.resource, *(one.coded for one in files)]
            self.codes.update(self._named(subjects, self._unknown_codings(coded)))
            marked = [*coded, {"meta": item.around.get("meta")}]
            tags = unknown_marks(marked, tag_labels(self._tables))
            self.tags.update(self._named(subjects, ((TAG + (system or NO_SYSTEM), *rest) for system, *rest in tags)))

    def _unknown_codings(self, resources: Sequence[Resource]) -> Iterator[tuple[str, str, str]]:
        for concept in (one for resource in resources for one in concepts(resource)):
            clinical = [one for one in concept.codings if one[1].strip() and is_clinical_system(one[0])]
            self.coded += bool(clinical)
            if clinical and not is_known(concept, self._tables):
                self.unknown += 1
                yield from clinical

    def _named(self, subjects: frozenset[str], codings: Iterable[tuple[str, ...]]) -> list[UnknownCode]:
        found = {UnknownCode(system.strip() or NO_SYSTEM, code.strip()): name for system, code, name in codings}
        for code, name in found.items():
            if name and not self._names[code]:
                self._note_name(code, _printable(name)[:_NAME_MAX], subjects)
        return [*found]

    def _note_name(self, code: UnknownCode, name: str, subjects: frozenset[str]) -> None:
        seen = self._first_seen[code]
        if subjects and name in seen and seen[name].isdisjoint(subjects):
            self._names[code] = name
        elif subjects and len(seen) < _VARIANTS_MAX:
            seen.setdefault(name, subjects)

    def report(self, folder: Path, in_force: bytes | None = None) -> list[str]:
        """Add what is unknown to the file beside the `labels` folder, and return the lines that tell the operator.

        `in_force` is the content that all machines use, which may be newer than this one's file.
        """
        lines = []
        if self.coded:
            share = f"{self.unknown} of {counted(self.coded, 'code')} ({self.unknown / self.coded:.0%})"
            more = ". They are judged by their names alone. The most frequent:" if self.codes else ""
            lines += [f"no sensitivity table knows {share} in {counted(self.records, 'record')}{more}"]
            lines += self._most_frequent(self.codes)
        if self.tags:
            lines += ["warning: records with these unknown security labels count as restricted, and so are hidden:"]
            lines += self._most_frequent(self.tags)
        if self.codes or self.tags:
            path = folder.with_name(UNCLASSIFIED)
            try:
                left = self._add_to(path, in_force)
            except (OSError, StoreError, InvalidInput) as error:
                return [*lines, f"warning: they could not be listed for you to classify: {error}"]
            lines += [f"Classify them in {path}" + f". Another {left} will be listed once you have" * bool(left)]
        return lines

    def _most_frequent(self, counts: Counter[UnknownCode]) -> Iterator[str]:
        for code, count in counts.most_common(_SHOWN_MAX):
            yield _printable(f"{count:>8}  {code.system}  {code.code}  {self._names[code]}").rstrip()

    def _add_to(self, path: Path, in_force: bytes | None) -> int:
        """Append rows, keeping the organisation's own rows, columns and separator. Return how many found no room."""
        data = path.read_bytes() if in_force is None and path.exists() else in_force
        text = text_of(data, str(path), _BYTES_MAX) if data else ""
        rows = [cells for _, cells in read_rows(text, path.name, COLUMNS)] if text else []
        listed = {UnknownCode(system, code) for system, code, _ in rows}
        room = max(0, _UNDECIDED_MAX - sum(label == UNDECIDED for _, _, label in rows))
        tags, codes = (
            [one for one in found.most_common() if one[0] not in listed] for found in (self.tags, self.codes)
        )
        codes = [one for one in codes if _fits_a_row(one[0])]
        if new := [*(one for one in tags if _fits_a_row(one[0])), *codes[:room]]:
            text = text.rstrip("\r\n") + "\n" if text else f"{_INTRODUCTION}{_HEADER}\n"
            text += self._rows_like(text, new)
            read_rows(text, path.name, COLUMNS)  # A file that cannot be read would stop the gateway from starting.
            put_private(path, text.encode())
            sync_folder(path.parent)
        return len(codes[room:])

    def _rows_like(self, text: str, counts: Sequence[tuple[UnknownCode, int]]) -> str:
        header = next(iter(re.findall(r"(?im)^(?!#)(?=.*\bsystem\b)(?=.*\bcode\b).*\blabels?\b.*", text)), None)
        separator = max(",;\t", key=(header or text).count)
        columns = header.lower().split(separator) if header else _HEADER.split(",")
        names = [column.strip('" \r').removeprefix("code ").replace("labels", "label") for column in columns]
        written = io.StringIO()
        writer = csv.DictWriter(written, names, extrasaction="ignore", delimiter=separator, lineterminator="\n")
        for code, count in counts:
            row = {**code._asdict(), "label": UNDECIDED, "records": str(count), "name": self._names[code]}
            # The space, which is ignored on reading, keeps a spreadsheet from running a value as a formula.
            writer.writerow({name: " " * value.startswith(tuple("=+-@")) + value for name, value in row.items()})
        return written.getvalue()


def _fits_a_row(code: UnknownCode) -> bool:
    """Return whether a row would mean this code, rather than a comment, a prefix or a term."""
    is_plain = all(part.isprintable() and 0 < len(part) <= _NAME_MAX for part in code)
    return is_plain and not (code.system.startswith("#") or code.system == "text" or code.code.endswith("*"))


def _printable(text: str) -> str:
    return "".join(letter if letter.isprintable() else " " for letter in text)
