"""A policy: nobody opens the charts of more than three patients per day (UTC), except to treat them."""

from typing import NamedTuple

from p2pledger.contracts import Access, Id, Table, admits, require

DAY_MS = 24 * 60 * 60 * 1000
CHARTS_MAX = 3


class Day(NamedTuple):
    number: int
    patients: tuple[Id, ...]


opened = Table[Id, Day]()


@admits
def count_chart(access: Access) -> None:
    if access.purpose in ("TREAT", "ETREAT"):
        return
    number = access.time_ms // DAY_MS
    today = opened.get(access.reader, Day(number, ()))
    if today.number != number:
        today = Day(number, ())
    if access.patient not in today.patients:
        require(len(today.patients) < CHARTS_MAX, "too many charts today")
        opened[access.reader] = today._replace(patients=today.patients + (access.patient,))  # noqa: RUF005
