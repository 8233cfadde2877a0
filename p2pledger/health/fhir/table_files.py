"""Read and write the format of the built-in tables, and of those that `labels build` derives from a release.

It is TOML, with long strings of codes, which load far faster than rows do. docs/reference/formats.md describes it.
"""

import json
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import Literal

import msgspec

from p2pledger.health.fhir.code_tables import CodeTable, Labels, PackedCodes, labels_in
from p2pledger.health.fhir.terms import Term, index_terms
from p2pledger.primitives.errors import InvalidInput

_WIDTH = 120


class TableFile(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The contents of a table's file."""

    format: Literal[1]
    source: str
    date: str
    licence: str
    reads_names: bool = False
    """Whether the display and text of its codes can still add labels."""
    ordinary_medicines: str = ""
    codes: dict[str, dict[str, str]] = {}
    """Codes by system and label."""
    ordinary: dict[str, str] = {}
    """Ordinary codes by system, sorted."""
    terms: dict[str, str] = {}
    """Terms by label, separated by commas."""
    names: dict[str, str] = {}
    """Names by label, one in each line, as `terms.name_key` spells them."""

    @staticmethod
    def parse(text: str, name: str) -> "TableFile":
        """Raise InvalidInput if the text is not such a table."""
        try:
            return msgspec.toml.decode(text, type=TableFile)
        except msgspec.DecodeError as error:
            raise InvalidInput(f"{name} is not a table that 'p2pledger labels build' wrote: {error}") from error

    def table(self, name: str) -> CodeTable:
        """Return the table for looking codes up. Raises InvalidInput for an unknown label."""
        codes, beginnings = defaultdict[str, dict[str, Labels]](dict), defaultdict[str, dict[str, Labels]](dict)
        for system, by_label in self.codes.items():
            for label, listed in by_label.items():
                labels = labels_in(label, name)
                for code in listed.replace(".", "").split():
                    (beginnings if code[-1] == "*" else codes)[system][code.rstrip("*")] = labels
        names = dict[str, Labels]()
        for label, listed in self.names.items():
            names |= dict.fromkeys(filter(None, listed.splitlines()), labels_in(label, name))
        terms = index_terms(terms_in(self.terms, name), names)
        ordinary = {system: PackedCodes(listed) for system, listed in self.ordinary.items()}
        return CodeTable(name, {**codes}, {**beginnings}, terms, ordinary=ordinary, reads_names=self.reads_names)

    def text(self, comment: str) -> str:
        """Return the content of the file."""
        lines = [f"# {comment}", ""]
        for key in ("format", "source", "date", "licence", "reads_names"):
            lines.append(f"{key} = {json.dumps(getattr(self, key), ensure_ascii=False)}")
        if self.ordinary_medicines:
            lines.append(f"ordinary_medicines = '''\n{self.ordinary_medicines}\n'''")
        sections = {f'codes."{system}"': by_label for system, by_label in self.codes.items()}
        for title, values in (sections | {"terms": self.terms, "names": self.names, "ordinary": self.ordinary}).items():
            if values:
                lines += ["", f"[{title}]", *(f"\"{key}\" = '''\n{value}\n'''" for key, value in values.items())]
        return "\n".join(lines) + "\n"


def terms_in(by_label: Mapping[str, str], where: str) -> Iterator[Term]:
    """Parse lists of terms that are separated by commas. Raises InvalidInput."""
    for label, listed in by_label.items():
        labels = labels_in(label, where)
        yield from (Term.of(term, labels) for term in listed.split(",") if term.strip())


def wrapped(words: Iterable[str]) -> str:
    """Return the words sorted, and filled into lines."""
    lines = [""]
    for word in sorted(words):
        if len(lines[-1]) + len(word) > _WIDTH:
            lines.append("")
        lines[-1] += f"{word} "
    return "\n".join(line.rstrip() for line in lines)


def by_label(labels: Mapping[str, Iterable[str]]) -> dict[str, list[str]]:
    """Group the sensitive codes or names by their labels, which are written like `HIV+PSY`."""
    groups = defaultdict[str, list[str]](list)
    for key in sorted(key for key, found in labels.items() if found):
        groups["+".join(sorted(labels[key]))].append(key)
    return dict(sorted(groups.items()))


def with_codes(file: TableFile, system: str, labels: Mapping[str, Iterable[str]]) -> TableFile:
    """Add the codes of one system. Those without labels are ordinary."""
    codes = {label: wrapped(listed) for label, listed in by_label(labels).items()}
    ordinary = wrapped(code for code, found in labels.items() if not found)
    return msgspec.structs.replace(
        file, codes=file.codes | {system: codes}, ordinary=file.ordinary | {system: ordinary}
    )


def with_names(file: TableFile, labels: Mapping[str, Iterable[str]]) -> TableFile:
    """Set the names of sensitive concepts."""
    return msgspec.structs.replace(file, names={label: "\n".join(names) for label, names in by_label(labels).items()})
