"""Packed lines come back byte for byte, packs that were stored stay readable, and they are small."""

from collections.abc import Sequence
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from bench.storage import measure
from p2pledger.engine.lines import store
from p2pledger.engine.lines.store import LineStore, read_chunk
from p2pledger.health import state_keys
from p2pledger.health.access.log import LogLine
from p2pledger.health.access.log_format import PatientLogs
from p2pledger.health.key_release.release_log import ReleaseLine
from p2pledger.primitives.codec import encode
from p2pledger.state.view import NOTHING
from tests.unit.execution.ledger import hash32, id16

LOGS, PID, ZEROS = PatientLogs(), id16("patient"), bytes(32)
ACCESSES, RELEASES = state_keys.log_lines(PID), state_keys.release_lines(PID)
LEASE = LogLine(
    *(PID, 0, ZEROS, 7, 1_800_000_000_000, hash32("opening"), b"p2gl" + PID[4:], hash32("reader"), id16("actor")),
    *(id16("hospital"), "TREAT", 0, "consent", id16("consent"), (), (), 3, ZEROS, None),
)
CLOSE = replace(LEASE, height=9, transaction=hash32("close"), access_id=b"p2gc" + PID[4:], scope_commit=hash32("head"))
RELEASE = ReleaseLine(PID, 0, ZEROS, 8, 1_800_000_000_500, id16("access"), hash32("validator"), 2)
RECORDED = {ACCESSES: [LEASE, CLOSE], RELEASES: [RELEASE, RELEASE]}

IDS = st.sampled_from([PID, LEASE.access_id, bytes(16)]) | st.binary(min_size=16, max_size=16)
HASHES = st.sampled_from([ZEROS, b"p2gc" + ZEROS[4:]]) | st.binary(min_size=32, max_size=32)
NUMBERS = st.integers(0, 2**63 - 1)
LINES = st.builds(
    lambda **fields: replace(LEASE, **fields),
    **dict.fromkeys(("height", "time_ms", "n_records"), NUMBERS),
    **dict.fromkeys(("reader", "scope_commit"), HASHES),
    access_id=IDS,
    actor=st.none() | IDS,
    compartments=st.lists(IDS, max_size=5).map(tuple),
)


def chained(log: bytes, lines: Sequence[LogLine | ReleaseLine], first: int = 1) -> list[bytes]:
    found, previous = [], ZEROS if first == 1 else hash32("earlier")
    for sequence, line in enumerate(lines, first):
        found.append(encode(replace(line, sequence=sequence, previous=previous)))
        previous = LOGS.hash(log, found[-1])
    return found


def packed_and_read(lines: list[bytes], first: int = 1) -> Sequence[bytes]:
    writer = LineStore(LOGS, NOTHING)
    writer.put_chunk(ACCESSES, first, lines)
    return LineStore(LOGS, writer.changes).packed(ACCESSES, first)


@settings(max_examples=50)
@given(st.lists(LINES, min_size=1, max_size=6), st.sampled_from([1, 65]))
def test_any_lines_come_back_unchanged(lines: list[LogLine], first: int) -> None:
    encoded = chained(ACCESSES, lines, first)
    assert packed_and_read(encoded, first) == encoded


def test_the_largest_chunk_comes_back_even_if_readers_have_the_same_short_id(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(store, "_ID_LENGTHS", (1, 32))
    handles = [id16(str(number)) for number in range(400)]
    lines = [replace(LEASE, reader=hash32(str(at)), compartments=tuple(handles[at : at + 256])) for at in range(64)]
    assert packed_and_read(chained(ACCESSES, lines)) == chained(ACCESSES, lines)


def test_lines_that_would_not_come_back_stay_loose() -> None:
    lines = [*chained(ACCESSES, [LEASE]), *chained(ACCESSES, [CLOSE], first=2)]
    writer = LineStore(LOGS, NOTHING)
    writer.put_chunk(ACCESSES, 1, lines)
    assert not writer.packed(ACCESSES, 1) and read_chunk(writer.get, ACCESSES, 2) == lines


def test_recorded_rows_stay_readable() -> None:
    text = Path(__file__).with_name("line_store.hex").read_text()
    rows = {bytes.fromhex(key): bytes.fromhex(value) for key, value in map(str.split, text.splitlines())}
    for log, lines in RECORDED.items():
        assert read_chunk(LineStore(LOGS, rows).get, log, 2) == chained(log, lines)


@pytest.mark.slow
def test_even_a_patients_only_lease_is_packed_into_250_bytes_and_leaves_no_state(tmp_path: Path) -> None:
    sizes = measure(tmp_path / "region", patients=40, rounds=1)
    assert sizes.state_per_expired_lease == 0 and sizes.packed_per_lease <= 250 < sizes.loose_per_lease
