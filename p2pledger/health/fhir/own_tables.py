"""Read the tables that a hospital writes or downloads itself: CSV files and FHIR ValueSets.

A table that cannot be read is refused. One that can be read but is damaged or incomplete stays in force, because it
still protects more than no table does. Its `problems` fail `gateway check` and `doctor`.
"""

import hashlib
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from p2pledger.health.fhir.check_digits import damage_to
from p2pledger.health.fhir.code_systems import TAG, TEXT, canonical, url_of_title
from p2pledger.health.fhir.code_tables import UNCLASSIFIED, UNDECIDED, CodeTable, Labels, codings, labels_in
from p2pledger.health.fhir.resources import objects_in
from p2pledger.health.fhir.terms import Term
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import read_json
from p2pledger.primitives.table import read_rows

COLUMNS = ("system|code system", "code", "label|labels")
_FORMULA_GUARD = re.compile(r"""(?:^|(?<=[,;]))'(?=[" ]*[=+@-])""")


def table_rows(text: str, name: str) -> list[tuple[int, list[str]]]:
    """Return each row's line, system, code and label, without the apostrophes that `audit.csv_table` adds."""
    return [(line, [_FORMULA_GUARD.sub("", cell) for cell in cells]) for line, cells in read_rows(text, name, COLUMNS)]


def read_table(text: str, name: str) -> CodeTable:
    """Parse a CSV table with the columns code system, code and label. Multiple labels are joined with `+`.

    A row such as `SYSTEM,*,ICD-10` says that a system has the codes of another. Raises InvalidInput, naming the line.
    """
    rows, systems, problems, waiting = [], {}, [], []
    for line, cells in table_rows(text, name):
        (system, code, label), where = cells, f"{name}, line {line}"
        if code == "*" and not system.startswith(TAG) and (url := url_of_title(label)):
            systems[canonical(system)] = url
        elif label != UNDECIDED:
            rows.append(_row(cells, where))
            if system != TEXT and (damage := damage_to(system, code)):
                problems.append(f"{where}: {code!r} {damage}")
        elif system.startswith(TAG):
            waiting.append((system, code))
    # Undecided rows are added all the time. They change no label, so they must not change the table's name.
    table = CodeTable.of(table_name(name, repr([*rows, *systems.items()]) if name == UNCLASSIFIED else text), rows)
    return replace(table, systems=systems, problems=tuple(problems), waiting_tags=tuple(waiting))


def read_value_set(text: str, name: str, label: str) -> CodeTable:
    """Build a table that gives one label to all codes of a FHIR ValueSet.

    Raises InvalidInput, naming the element, if the value set can only be expanded by a terminology server.
    """
    document = read_json(text, f"a ValueSet in {name}")
    if not isinstance(document, dict) or document.get("resourceType") != "ValueSet":
        raise InvalidInput(f"{name} is not a FHIR ValueSet")
    labels = labels_in(label, name)
    found = list(_expanded(document.get("expansion"))) or list(_composed(document.get("compose"), name))
    if not found:
        raise InvalidInput(f"{name} lists no codes")
    problems = [f"{name}: {code!r} {damage}" for system, code in found if (damage := damage_to(system, code))]
    if isinstance(expansion := document.get("expansion"), dict) and (gap := _gap_in(expansion)):
        problems.insert(0, f"{name} is only a part of its value set: {gap}")
    table = CodeTable.of(table_name(name, text), [(system, code, labels) for system, code in found])
    return replace(table, problems=tuple(problems))


def _gap_in(expansion: Mapping[str, Any]) -> str | None:
    """Return how an expansion shows that it is incomplete, or None if it does not."""
    count, total = sum(1 for _ in _expanded(expansion)), expansion.get("total")
    parameters = {str(one.get("name")): one.get("valueInteger") for one, _ in objects_in(expansion.get("parameter"))}
    if isinstance(total, int) and total > count:
        return f"it has {count:,} of {total:,} codes"
    if expansion.get("offset") or expansion.get("next") or (total is None and parameters.get("count") == count):
        return f"it is one page of {count:,} codes"
    return "the server has cut it short" if is_cut_short(expansion) else None


def is_cut_short(expansion: Mapping[str, Any]) -> bool:
    """Return whether a terminology server says that it left codes out of an expansion, because there were too many."""
    extensions = (one for one, _ in objects_in(expansion.get("extension")))
    return any(str(one.get("url")).endswith("/valueset-toocostly") and one.get("valueBoolean") for one in extensions)


def table_name(name: str, text: str) -> str:
    """Return the name that manifests record for a file with this content."""
    return f"{name}@{hashlib.sha256(text.encode()).hexdigest()[:16]}"


def _row(cells: Sequence[str], where: str) -> tuple[str, str, Labels]:
    system, code, label = cells
    if system == TEXT:
        try:
            Term.of(code, ())
        except InvalidInput as error:
            raise InvalidInput(f"{where}: {error}") from error
    return system, code, labels_in(label, where)


def _expanded(expansion: Any) -> Iterator[tuple[str, str]]:
    if isinstance(expansion, dict):
        yield from codings(expansion.get("contains"))


def _composed(compose: Any, name: str) -> Iterator[tuple[str, str]]:
    parts = compose if isinstance(compose, dict) else {}
    if parts.get("exclude"):
        raise InvalidInput(f"{name}: compose.exclude needs a terminology server; use an expanded value set")
    included = parts.get("include")
    for number, include in enumerate(included if isinstance(included, list) else ()):
        concepts = include.get("concept") if isinstance(include, dict) else None
        codes = [one.get("code") for one in concepts if isinstance(one, dict)] if isinstance(concepts, list) else []
        if not codes or include.get("filter") or include.get("valueSet"):
            where = f"{name}: compose.include[{number}]"
            raise InvalidInput(f"{where} needs a terminology server; use an expanded value set")
        yield from ((str(include.get("system")), str(code)) for code in codes)
