"""Minutes hold what monitors have sent, and count repeated, missing, late and wrongly timed samples."""

import pytest
from msgspec.structs import replace

from p2pledger.applications.vitals.collector import CLOCK_MS_MAX, LATE_MS, MISSING_MAX, STREAMS_MAX, Collector
from p2pledger.applications.vitals.samples import LINE_BYTES_MAX, Sample, read_csv, read_line
from p2pledger.primitives.errors import InvalidInput

START = 1_790_000_000_000


def peer_activity(second: float, value: float = 72, sequence: int | None = None) -> Sample:
    return Sample("bed-1", "8867-4", "/min", START + round(second * 1000), value, sequence)


def collected(*samples: Sample) -> Collector:
    found = Collector()
    found.add(samples, START)
    return found


def test_a_minute_has_exactly_what_was_sent() -> None:
    """In the order of their times, whatever the order in which they came; by device and code."""
    collector = collected(
        peer_activity(0, 36.5), peer_activity(2, 36.25), peer_activity(1, -1), Sample("bed-2", "x", "", START, 5)
    )
    first, second = collector.close(START + 5_000)
    assert first.samples == [(START, 36.5), (START + 1_000, -1.0), (START + 2_000, 36.25)]
    assert (second.device, second.samples) == ("bed-2", [(START, 5.0)])
    assert collector.close(START + 6_000) == []


def test_what_is_wrong_is_counted() -> None:
    """Repeated samples go; the others stay, with a note."""
    collector = collected(
        *(peer_activity(second) for second in range(5)), peer_activity(4), peer_activity(9), peer_activity(10)
    )
    (minute,) = collector.close(START + 11_000)
    assert (minute.repeated, minute.missing, minute.late, minute.clock) == (1, 4, 0, 0)
    collector.add(
        [peer_activity(11 - LATE_MS / 1000 - 0.5), peer_activity(11 + CLOCK_MS_MAX / 1000 + 1)], START + 11_000
    )
    late, ahead = collector.close(START + 12_000)
    assert (late.late, late.clock, ahead.late, ahead.clock) == (1, 0, 0, 1)


def test_a_device_s_own_count_says_best_what_is_missing() -> None:
    """This also works for a device that measures at irregular intervals."""
    (minute,) = collected(
        peer_activity(0, sequence=1), peer_activity(30, sequence=2), peer_activity(31, sequence=5)
    ).close(START)
    assert minute.missing == 2
    (minute,) = collected(peer_activity(0, sequence=1), peer_activity(1, sequence=1)).close(START)
    assert (minute.repeated, len(minute.values)) == (0, 2), "a counter that is stuck does not make a repetition"


def test_only_an_identical_sample_is_a_repetition() -> None:
    samples = [
        peer_activity(0, 70, 1),
        peer_activity(0, 70, 1),
        peer_activity(0, 70, 2),
        peer_activity(0, 140, 3),
        peer_activity(1, 71, 4),
    ]
    (minute,) = collected(*samples).close(START)
    assert minute.readings == [(START, 70, 1), (START, 70, 2), (START, 140, 3), (START + 1_000, 71, 4)]
    assert minute.faults == "repeated: 1, conflicting: 1"


def test_streams_beyond_the_limit_keep_their_samples(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("p2pledger.applications.vitals.collector.STREAMS_MAX", 2)
    collector = collected(*(Sample(f"bed-{bed}", "x", "", START, 1) for bed in range(5)))
    assert len(collector.close(START)) == 5
    assert len(collector.fell_silent(START + 61_000)) == 2


def test_a_sample_that_was_overtaken_is_reordered_and_not_missing() -> None:
    """And it hides no gap elsewhere."""
    (minute,) = collected(*(peer_activity(number, sequence=number) for number in (1, 3, 2, 4))).close(START)
    assert minute.faults == "reordered: 1"
    (minute,) = collected(*(peer_activity(second) for second in (0, 1, 2, 6, 8, 7))).close(START)
    assert minute.faults == "missing: 3, reordered: 1"


def test_who_falls_silent_is_named_once() -> None:
    """And is new when it comes back."""
    collector = collected(peer_activity(0))
    collector.close(START)
    assert collector.fell_silent(START + 59_000) == []
    assert collector.fell_silent(START + 61_000) == [("bed-1", "8867-4")]
    assert collector.fell_silent(START + 62_000) == []


def test_a_device_with_a_wrong_clock_is_not_silent() -> None:
    """It is heard by the gateway's clock, whatever its own says."""
    collector = Collector()
    collector.add([peer_activity(-600), Sample("bed-2", "x", "", START + 10**9, 5)], START)
    assert collector.fell_silent(START + 1_000) == []
    collector.close(START + 1_000)
    assert collector.fell_silent(START + 61_000) == [("bed-1", "8867-4"), ("bed-2", "x")]


def test_a_count_that_jumps_wildly_can_be_written_down() -> None:
    """Many such devices together, too."""
    jumps = [peer_activity(second, sequence=(second % 2) * (2**63 - 1)) for second in range(6)]
    (minute,) = collected(*jumps).close(START)
    assert minute.missing == MISSING_MAX
    assert MISSING_MAX * STREAMS_MAX < 2**64


def test_lines_of_any_kind() -> None:
    """Our own, an Observation with one value, with components, with SampledData; a CSV."""
    line = b'{"device":"bed-1","code":"8867-4","unit":"/min","time":"2026-09-21T14:13:20Z","value":72}'
    (expected,) = read_line(line)
    code, device = '"code":{"coding":[{"system":"http://loinc.org","code":"8867-4"}]}', '"device":{"reference":"bed-1"}'
    head = f'{{"resourceType":"Observation",{code},{device},"effectiveDateTime":"2026-09-21T16:13:20+02:00",'
    value = '"valueQuantity":{"value":72,"unit":"beats","code":"/min"}'
    for rest in (f"{value}}}", f'"component":[{{{code},{value}}}]}}'):
        (one,) = read_line((head + rest).encode())
        assert replace(one, details=None, observation="") == expected
    sampled = '"valueSampledData":{"origin":{"value":70,"code":"/min"},"period":500,"factor":2,"data":"1 E 2"}'
    found = read_line(f"{head}{sampled}}}".encode())
    assert [(one.time_ms - expected.time_ms, one.value) for one in found] == [(0, 72), (1_000, 74)]
    table = ["device,code,time,value,unit,sequence\n", "bed-1,8867-4,2026-09-21T14:13:20Z,72,/min,\n"]
    assert list(read_csv(iter(table))) == [expected]


@pytest.mark.parametrize(
    ("line", "words"),
    [
        (b"not json", "not JSON"),
        (b'{"device":"\xff"}', "not JSON"),
        pytest.param(b'{"x":' + b"[" * 100_000, "not JSON", id="nested"),
        (b'{"resourceType":"Patient"}', "neither a sample"),
        (b'{"resourceType":"Observation"}', "Observation.code is missing"),
        (b'{"device":"b","code":"c","time":"2026-09-21T14:13:20","value":1}', "zone"),
        (b'{"device":"b","code":"c","time":"2026-09-21T14:13:20Z","value":1e300}', "not a number"),
        (b'{"device":"","code":"c","time":"2026-09-21T14:13:20Z","value":1}', "characters"),
        (b'{"device":"b","code":"c","time":"1970-01-01T00:00:00+01:00","value":1}', "set the device's clock"),
        (b'{"device":"b","code":"c","time":"2026-09-21T14:13:20Z","value":1,"value":2}', "twice"),
        (b'{"device":"b","code":"c","time":"2026-09-21T14:13:20Z","valeu":1}', "value is missing"),
        (b'{"device":"b","code":"c","time":"2026-09-21T14:13:20Z","value":true}', "not a number"),
        (b'{"device":"b","code":"c","time":"2026-09-21T14:13:20Z","value":1,"x":"\\ud800"}', "surrogate"),
        (b'{"device":"b","code":"c","time":46082.3333,"value":1}', "time must be"),
        pytest.param(b" " * (LINE_BYTES_MAX + 1), "the limit", id="long"),
    ],
)
def test_what_is_no_sample(line: bytes, words: str) -> None:
    """One sentence for whoever connects the monitor."""
    with pytest.raises(InvalidInput, match=words):
        read_line(line)


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ('"reference":"bed-1"', '"reference":["bed-1"]'),
        ('"reference":"bed-1"', f'"reference":"{"b" * 101}"'),
        ('"unit":"/min"', '"unit":{"a":1}'),
        ('"period":1000', '"period":1e30'),
        ('"period":1000', '"period":1e308'),
        ('"data":"1 2 3"', '"data":"1 nan"'),
        ('"value":0', f'"value":1{"0" * 400}'),
    ],
)
def test_an_observation_that_no_gateway_can_note(before: str, after: str) -> None:
    """It is refused like any other bad line: one monitor does not stop the gateway of a whole ward."""
    line = (
        '{"resourceType":"Observation","device":{"reference":"bed-1"},"effectiveDateTime":"2026-09-21T14:13:20Z",'
        '"code":{"coding":[{"code":"8867-4"}]},'
        '"valueSampledData":{"origin":{"value":0,"unit":"/min"},"period":1000,"data":"1 2 3"}}'
    )
    assert len(read_line(line.encode())) == 3
    assert before in line
    with pytest.raises(InvalidInput):
        read_line(line.replace(before, after).encode())
