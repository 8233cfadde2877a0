"""An arrival log accounts for every change since a position, or says that it cannot."""

import os
from pathlib import Path

import pytest

from p2pledger.records.objects.arrivals import FOLLOWED_MAX, FileLog, NumberedLog

BATCH = bytes(range(16))
RECORDED_LINE = b"000102030405060708090a0b0c0d0e0f 1798557782000000000 1798557783000000000\n"
RECORDED_ENTRY = b"000102030405060708090a0b0c0d0e0f 5f0c1d9a7be24c63\n"
"""Format 1, in a folder and in a bucket."""


def numbered(entries: dict[int, bytes]) -> NumberedLog:
    return NumberedLog(entries.get, lambda number, entry: entries.setdefault(number, entry) is entry)


def test_format_1_of_a_folder_is_followed_and_nothing_else(tmp_path: Path) -> None:
    (folder := tmp_path / "manifests").mkdir()
    log = FileLog(path := tmp_path / "arrivals.1", folder)
    os.utime(folder, (0, 1798557782))
    start = log.end()
    os.utime(folder, (0, 1798557783))
    assert (start, log.since(start)) == (b"file 0 1798557782000000000", None)
    path.write_bytes(RECORDED_LINE)
    arrived = log.since(start)
    assert (arrived.batches, log.since(arrived.position).batches) == ([BATCH], [])
    os.utime(folder, (0, 1798557782))
    assert log.since(arrived.position) is None
    path.write_bytes(RECORDED_LINE + b"damaged")
    assert log.since(start) is None


def test_format_1_of_a_bucket_is_followed_and_nothing_else() -> None:
    log = numbered(entries := {1: RECORDED_ENTRY})
    start = log.end()
    entries[2] = RECORDED_ENTRY
    arrived = log.since(start)
    assert (start, arrived.batches, log.since(arrived.position).batches) == (b"entry 1 " + RECORDED_ENTRY, [BATCH], [])
    entries[2] += b"damaged"
    assert log.since(start) is None


@pytest.mark.parametrize(("behind", "is_followed"), [(FOLLOWED_MAX, True), (2 * FOLLOWED_MAX, False)])
def test_a_reader_that_is_far_behind_lists_the_bucket_instead(behind: int, is_followed: bool) -> None:
    log = numbered(entries := {})
    start = log.end()
    entries.update(dict.fromkeys(range(2, 2 + behind), RECORDED_ENTRY))
    assert (log.since(start) is not None) == is_followed
