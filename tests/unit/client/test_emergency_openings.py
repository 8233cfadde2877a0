"""The emergency accesses that opened one chart are reviewed together."""

from p2pledger.client.emergency_openings import openings_of
from p2pledger.health.access.break_glass import EmergencyAccess

HOUR_MS = 3_600_000


def access(hour, reader=b"r", pid=b"p"):
    return EmergencyAccess(bytes(16), pid * 16, bytes(16), (reader * 32, bytes(32)), hour * HOUR_MS)


def test_an_opening_has_one_readers_accesses_to_one_patient_within_eight_hours():
    found = openings_of([access(8), access(7), access(1, reader=b"s"), access(2, pid=b"q"), access(0), access(9)])
    assert [[one.due_ms // HOUR_MS for one in some] for some in found] == [[0, 7], [1], [2], [8, 9]]


def test_an_opening_fits_into_one_transaction():
    assert [len(one) for one in openings_of([access(0)] * 70)] == [64, 6]
