"""Count the codes and security labels that no table knows, and list them in a file for the organisation to classify.

That file (`unclassified_file`) is not encrypted and no erasure reaches it, so it gets no text that could be about one
patient. Some senders put free text into a code's display name, so a name is kept only if two patients' records have it.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path

from p2pledger.client.plurals import counted
from p2pledger.custodian.ingest.unclassified_file import NAME_MAX, UnknownCode, add_rows
from p2pledger.health.fhir.code_systems import NO_SYSTEM, TAG, canonical, is_clinical_system
from p2pledger.health.fhir.code_tables import (
    UNCLASSIFIED,
    CodeTable,
    Labels,
    is_known,
    tag_labels,
)
from p2pledger.health.fhir.concepts import Concept, concepts
from p2pledger.health.fhir.file_contents import findings_in
from p2pledger.health.fhir.sensitivity import unknown_marks
from p2pledger.health.fhir.spans import ExtractedResource, Resource
from p2pledger.health.fhir.subjects import subjects_of
from p2pledger.health.fhir.system_guesses import likely_system
from p2pledger.primitives.errors import InvalidInput, StoreError
from p2pledger.records.audit.csv_table import csv_line

_SHOWN_MAX = 10
_VARIANTS_MAX = 8
"""How many display names are remembered for one code. A code with more of them has free text there."""
_MAIN = ("code", "medicationCodeableConcept", "vaccineCode", "type")
"""The elements that say what a record is about. A known category or unit beside them says little."""

Program = Callable[[Sequence[ExtractedResource]], Sequence[Labels | None]]


class CodeSurvey:
    """The unknown codes and security labels in the records that were added so far."""

    def __init__(self, tables: Sequence[CodeTable], ask: Program | None = None) -> None:
        """`ask` runs the hospital's labelling program. A record that it answers for counts as classified."""
        self._tables, self._ask = tables, ask
        self.clinical = self.unclassified = 0
        """The numbers of records that name a diagnosis, test or the like, and of those without a known code for it."""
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

    def add(self, items: Sequence[ExtractedResource], patient: str | None = None) -> None:
        """Count the codes and security labels of these records. Name the `patient` if they are all from one chart."""
        answers = self._ask(items) if self._ask and items else [None] * len(items)
        for item, answer in zip(items, answers, strict=True):
            subjects = subjects_of(item.resource).names if patient is None else frozenset([patient])
            self.records += 1
            files = item.derived(findings_in)
            self.unexamined += not all(one.is_examined for one in files)
            coded = [item.resource, *(one.coded for one in files)]
            self.codes.update(self._named(subjects, self._unknown_codings(coded)))
            self._count(item.resource, coded[1:], answer)
            marked = [*coded, {"meta": item.around.get("meta")}]
            tags = unknown_marks(marked, tag_labels(self._tables))
            self.tags.update(self._named(subjects, ((TAG + (system or NO_SYSTEM), *rest) for system, *rest in tags)))

    def _count(self, resource: Resource, files: Sequence[Resource], answer: Labels | None) -> None:
        """Count a record as unclassified if most of what it is about, in its files too, has no known code."""
        if main := [*_main_concepts(resource), *(one for file in files for one in concepts(file) if _is_coded(one))]:
            self.clinical += 1
            self.unclassified += answer is None and 2 * sum(is_known(one, self._tables) for one in main) < len(main)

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
                self._note_name(code, printable(name)[:NAME_MAX], subjects)
        return [*found]

    def _note_name(self, code: UnknownCode, name: str, subjects: frozenset[str]) -> None:
        seen = self._first_seen[code]
        if subjects and name in seen and seen[name].isdisjoint(subjects):
            self._names[code] = name
        elif subjects and len(seen) < _VARIANTS_MAX:
            seen.setdefault(name, subjects)

    def share(self) -> str:
        """Say how many records are unclassified. There must be a clinical one."""
        records = counted(self.clinical, "clinical record")
        return f"no table classifies {self.unclassified} of {records} ({self.unclassified / self.clinical:.0%})"

    def proposed_rows(self) -> list[str]:
        """Return the rows that would declare unknown systems to be the classifications that their codes look like."""
        by_system = defaultdict[str, list[str]](list)
        for (system, code), _ in self.codes.most_common():
            if not any(canonical(system) in table.systems for table in self._tables):
                by_system[system].append(code)
        guesses = ((system, likely_system(system, codes)) for system, codes in by_system.items())
        return [printable(csv_line((system, "*", title), ",").strip()) for system, title in guesses if title]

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
        if self.clinical:
            lines += [self.share()]
        if rows := self.proposed_rows():
            lines += [f"These systems look like known ones. If they are, add these rows to {folder / 'systems.csv'}:"]
            lines += [f"    {row}" for row in rows]
        if self.tags:
            lines += ["warning: records with these unknown security labels count as restricted, and so are hidden:"]
            lines += self._most_frequent(self.tags)
        if self.codes or self.tags:
            path = folder.with_name(UNCLASSIFIED)
            try:
                left = add_rows(path, in_force, [*self.tags.most_common(), *self.codes.most_common()], self._names)
            except (OSError, StoreError, InvalidInput) as error:
                return [*lines, f"warning: they could not be listed for you to classify: {error}"]
            lines += [f"Classify them in {path}" + f". Another {left} will be listed once you have" * bool(left)]
        return lines

    def _most_frequent(self, counts: Counter[UnknownCode]) -> Iterator[str]:
        for code, count in counts.most_common(_SHOWN_MAX):
            yield printable(f"{count:>8}  {code.system}  {code.code}  {self._names[code]}").rstrip()


def _main_concepts(resource: Resource) -> Iterator[Concept]:
    for name in (one for one in _MAIN if one in resource):
        found = concepts({"resourceType": resource.get("resourceType"), name: resource[name]})
        yield from (one for one in found if _is_coded(one) or not any(code for _, code, _ in one.codings))


def _is_coded(concept: Concept) -> bool:
    return any(code.strip() and is_clinical_system(system) for system, code, _ in concept.codings)


def printable(text: str) -> str:
    """Replace the characters with which a sender could control the operator's terminal."""
    return "".join(letter if letter.isprintable() else " " for letter in text)
