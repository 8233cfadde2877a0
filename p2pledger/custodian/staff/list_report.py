"""Summarise a staff list for `gateway check`: each value in it, how many people have it, and what they may do."""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping

from p2pledger.custodian.staff.list_file import describe_problems
from p2pledger.custodian.staff.list_rows import Meaning, Reading
from p2pledger.custodian.staff.staff_list import ListedPerson, StaffList
from p2pledger.primitives.errors import InvalidInput
from p2pledger.records.wire.staff_wire import StaffReport, StaffValue

VALUES_MAX = 1_000
"""The most values that are listed for one column and meaning. A column with more has names or dates in it."""
_CHARACTERS_MAX = 200
_GLASS = (Meaning.BREAKS_GLASS, Meaning.NO_BREAKING, Meaning.UNKNOWN_GROUP)


def report_on(examine: Callable[[], StaffList], now_ms: int) -> StaffReport:
    """Report what the list that `examine` returns grants at this time, or why it raises InvalidInput."""
    try:
        staff = examine()
    except InvalidInput as error:
        return StaffReport(str(error), ())
    working = {one: found for one in staff.contracts if (found := staff.employee(one, now_ms)) is not None}
    breaking = sum(one.emergency is not None for one in working.values())
    everybody = len(staff.subjects - {""})
    totals = (
        StaffValue("everybody", None, everybody, len(working), Meaning.ADMITS.value),
        StaffValue("everybody", None, everybody, breaking, Meaning.BREAKS_GLASS.value),
    )
    problem = staff.unusable or (describe_problems(staff) if staff.problems else "")
    return StaffReport(problem, (*totals, *(_counted(*one, working) for one in _listed(staff))))


def _listed(staff: StaffList) -> Iterator[tuple[Reading, frozenset[str]]]:
    """Yield the readings column by column, the most frequent value first."""
    alike = defaultdict[tuple[str, Meaning], list[tuple[Reading, frozenset[str]]]](list)
    for reading, people in sorted(staff.readings.items(), key=lambda one: (-len(one[1]), one[0].value or "")):
        alike[reading.column, reading.meaning].append((reading, people))
    for (column, meaning), found in sorted(alike.items()):
        yield from found[:VALUES_MAX]
        if rest := [people for _, people in found[VALUES_MAX:]]:
            yield Reading(column, f"({len(rest)} more values)", meaning), frozenset[str]().union(*rest)


def _counted(reading: Reading, people: frozenset[str], working: Mapping[str, ListedPerson]) -> StaffValue:
    allowed = [working[one] for one in people if one in working]
    if reading.meaning in _GLASS:
        allowed = [one for one in allowed if one.emergency is not None]
    value = None if reading.value is None else _printable(reading.value)
    return StaffValue(_printable(reading.column), value, len(people), len(allowed), reading.meaning.value)


def _printable(text: str) -> str:
    return "".join(one if one.isprintable() else ascii(one)[1:-1] for one in text[:_CHARACTERS_MAX])
