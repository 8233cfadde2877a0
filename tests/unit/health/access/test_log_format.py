"""Packed lines come back byte for byte, packs that were stored stay readable, and they are small."""

import zlib
from collections.abc import Sequence
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.msgpack import Ext, decode
from msgspec.structs import replace

from bench.storage import measure
from p2pledger.engine.lines import store
from p2pledger.engine.lines.store import LineStore, read_chunk
from p2pledger.execution.logs import LogEnd
from p2pledger.health import state_keys
from p2pledger.health.access import log_format
from p2pledger.health.access.log import LogHead, LogLine
from p2pledger.health.access.log_format import PatientLogs
from p2pledger.health.key_release.release_log import ReleaseLine
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.limits import LOG_CHUNK_LINES
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import NOTHING
from tests.support.ledger.ledger import hash32, id16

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


@pytest.mark.slow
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


class Shared(dict[bytes, bytes]):
    """Gives the one reader or validator of a pack an id of a chosen length."""

    def __init__(self, id_bytes: int = 4) -> None:
        self.id = b"i" * id_bytes

    def share(self, value: bytes) -> bytes:
        self[self.id] = value
        return self.id


@pytest.mark.parametrize(("first", "id_bytes"), [(1, 0), (1, 126), (1, 127), (1, 200), (2, 4), (65, 4)])
def test_a_pack_may_begin_at_any_line_and_have_strings_of_any_length(first: int, id_bytes: int) -> None:
    lines, shared = chained(ACCESSES, [LEASE, CLOSE], first), Shared(id_bytes)
    assert LOGS.unpack(ACCESSES, first, LOGS.pack(ACCESSES, lines, shared.share), shared.__getitem__) == lines
    assert LOGS.previous(lines[1]) == LOGS.hash(ACCESSES, lines[0])


def test_a_pack_has_each_string_once_and_the_shortest_placeholders() -> None:
    inflate = zlib.decompressobj(-15, zdict=log_format._DICTIONARY)
    lines = chained(RELEASES, [RELEASE, replace(RELEASE, height=11)])
    rows = decode(inflate.decompress(LOGS.pack(RELEASES, lines, Shared().share)))
    assert rows == [
        [8, RELEASE.time_ms, Ext(16, b""), Ext(4, b""), 2],
        [3, 0, Ext(0, b"\1"), Ext(0, b"\2"), 2],
    ]
    assert inflate.unused_data == RELEASE.access_id + b"iiii"


def test_the_hash_of_zeros_takes_no_room_in_a_pack() -> None:
    inflate = zlib.decompressobj(-15, zdict=log_format._DICTIONARY)
    (row,) = decode(inflate.decompress(LOGS.pack(ACCESSES, chained(ACCESSES, [LEASE]), Shared().share)))
    assert row[-2] == Ext(0, b"") and ZEROS not in inflate.unused_data


def test_a_pack_that_is_malformed_unfinished_or_longer_than_a_chunk_is_refused() -> None:
    shared, deflate = Shared(), zlib.compressobj(wbits=-15)
    unfinished = deflate.compress(encode([])) + deflate.flush(zlib.Z_SYNC_FLUSH)
    too_long = LOGS.pack(RELEASES, chained(RELEASES, [RELEASE] * (LOG_CHUNK_LINES + 1)), shared.share)
    for data in (b"\xff", unfinished, too_long):
        with pytest.raises(InvalidInput, match="not a pack of log lines"):
            LOGS.unpack(RELEASES, 1, data, shared.__getitem__)


def test_the_logs_with_lines_are_listed_by_patient_and_from_any_of_them_on() -> None:
    state, ends = Overlay(NOTHING), []
    for number, (accesses, releases) in enumerate([(1, 2), (3, 0), (4, 5), (6, 7)]):
        pid, head = bytes([number]) + PID[1:], LogHead(accesses, hash32("access"), releases, hash32("release"))
        state.apply({state_keys.log_head(pid): encode(head)})
        ends.append(LogEnd(state_keys.log_lines(pid), accesses, head.hash))
        ends += [LogEnd(state_keys.release_lines(pid), releases, head.releases_hash)] if releases else []
    assert list(LOGS.ends(state)) == ends
    for at, end in enumerate(ends):
        assert list(LOGS.ends(state, end.log)) == ends[at:]


@pytest.mark.slow
def test_even_a_patients_only_lease_is_packed_into_250_bytes_and_leaves_no_state(tmp_path: Path) -> None:
    sizes = measure(tmp_path / "region", patients=40, rounds=1)
    assert sizes.state_per_expired_lease == 0 and sizes.packed_per_lease <= 250 < sizes.loose_per_lease
