"""Hospitals offer free beds on their wards, and any member books one. No bed is booked twice."""

from typing import NamedTuple

from p2pledger.contracts import Call, Id, Table, action, emit, require


class Ward(NamedTuple):
    hospital: Id
    free: int


class Changed(NamedTuple):
    ward: int
    free: int


wards = Table[int, Ward]()


@action
def offer(call: Call, ward: int, beds: int) -> None:
    """Add free beds to a ward. The first offer makes the ward the caller's."""
    require(call.kind != "patient", "only members and their staff offer beds")
    require(0 < beds <= 1000, "offer between 1 and 1,000 beds")
    found = wards.get(ward, Ward(call.organisation, 0))
    require(found.hospital == call.organisation, "this ward belongs to another hospital")
    wards[ward] = found._replace(free=found.free + beds)
    emit(Changed(ward, found.free + beds))


@action
def book(call: Call, ward: int) -> None:
    """Take one free bed."""
    require(call.kind != "patient", "only members and their staff book beds")
    require(ward in wards and wards[ward].free > 0, "this ward has no free bed")
    found = wards[ward]
    wards[ward] = found._replace(free=found.free - 1)
    emit(Changed(ward, found.free - 1))
