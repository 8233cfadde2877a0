"""Acknowledged samples survive a crash, and a sample's proof reveals nothing about other streams."""

import json
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from p2pledger.applications.vitals.anchors import SampleProof, check_proof, prove
from p2pledger.applications.vitals.beds import read_stays, whose
from p2pledger.applications.vitals.collector import Collector
from p2pledger.applications.vitals.minutes import GatewayFolder
from p2pledger.applications.vitals.observations import ProvenMinute, minutes_in, observations, proven_minutes
from p2pledger.applications.vitals.samples import Sample
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import BoxKey
from p2pledger.primitives.errors import Code, ConfigError, InvalidInput, ProofError
from tests.support.client.chain import Chain
from tests.support.health.world import BERG
from tests.unit.applications.vitals.test_collector import START, peer_activity

BOX = BoxKey(b"b" * 32)


def folder_in(root: Path) -> GatewayFolder:
    return GatewayFolder(root / "vitals", BOX)


def closed(folder: GatewayFolder, *samples: Sample) -> None:
    with folder.taking() as collector:
        folder.note(samples)
        collector.add(samples, START)
        folder.close(collector.close(START), START)


def test_a_crash_loses_nothing_that_was_confirmed(tmp_path: Path) -> None:
    """Cut off in the midst of an entry, or between a minute and what was noted for it."""
    folder = folder_in(tmp_path)
    folder.note([peer_activity(0)])
    folder.note([peer_activity(1), peer_activity(2)])
    waiting = tmp_path / "vitals" / "1.waiting"
    whole = waiting.read_bytes()
    waiting.write_bytes(whole + whole[:50])
    assert [len(one) for one in folder_in(tmp_path).noted()] == [1, 2]
    assert b"bed-1" not in whole
    closed(folder_in(tmp_path), peer_activity(3))
    assert folder_in(tmp_path).minute(1).anchor.samples == 4
    waiting.write_bytes(whole)  # as if the process had died before it was removed
    (tmp_path / "vitals" / "anchor").unlink()
    again = folder_in(tmp_path)
    assert list(again.noted()) == []
    closed(again, peer_activity(4))
    assert (again.minute(2).anchor.number, again.minute(2).anchor.samples) == (2, 1)


def test_what_is_sent_again_after_its_minute_closed_is_kept_once(tmp_path: Path) -> None:
    """The confirmation was lost, with or without a restart of the gateway."""
    closed(folder_in(tmp_path), peer_activity(0), peer_activity(1))
    with folder_in(tmp_path).taking() as collector:
        for second in (2, 3):
            collector.add([peer_activity(second - 1), peer_activity(second)], START)
            (minute,) = collector.close(START)
            assert (minute.samples, minute.faults) == ([(START + 1_000 * second, 72)], "repeated: 1")


def test_a_crash_while_filing_leaves_no_samples_beyond_erasure(tmp_path: Path) -> None:
    with folder_in(tmp_path).filing() as scratch:
        pass
    scratch.mkdir()
    (scratch / "Observation.ndjson").touch()
    with folder_in(tmp_path).filing():
        assert list(scratch.iterdir()) == []


def test_one_process_takes_samples_in(tmp_path: Path) -> None:
    """Two would write over each other; others can still read and file."""
    with folder_in(tmp_path).taking():
        second = folder_in(tmp_path)
        with pytest.raises(ConfigError, match="is collecting samples"), second.taking():
            pass
        assert second.minutes() == []


@pytest.fixture
def proven(tmp_path: Path) -> tuple[GatewayFolder, Chain]:
    """Three streams in one minute, which the chain has."""
    folder, chain = folder_in(tmp_path), Chain(rules=2)
    closed(folder, *(Sample(f"bed-{bed}", "8867-4", "/min", START + s, 60 + bed) for bed in (1, 2, 3) for s in (0, 1)))
    effects = chain.run(chain.signed(BERG, folder.minute(1).anchor))
    assert effects.receipts[0].receipt.code == Code.OK
    chain.tick()
    folder.keep_proof(1, encode(chain.evidence(effects.receipts[0])))
    return folder, chain


def test_one_clock_that_is_ahead_holds_up_no_minute(tmp_path: Path) -> None:
    """The chain takes no anchor from the future; a monitor's clock may be a year ahead."""
    folder, chain = folder_in(tmp_path), Chain(rules=2)
    year_s = 365 * 24 * 3600
    with folder.taking() as collector:
        collector.add([peer_activity(0), peer_activity(year_s)], START)
        minute = folder.close(collector.close(START + 1_000), START + 1_000)
    assert minute.streams[-1][1].end_ms == START + 1_000 * year_s, "the sample is as it was sent"
    assert chain.run(chain.signed(BERG, minute.anchor)).receipts[0].receipt.code == Code.OK


def test_a_sample_is_proven_alone(proven: tuple[GatewayFolder, Chain]) -> None:
    """By a file that says nothing of other beds, and nothing in it can be changed."""
    folder, chain = proven
    minutes = list(proven_minutes(folder.minute(1)))
    for minute in minutes:
        proof = prove(chain.founding, (), folder, minute)
        stream, _, found = check_proof(proof, chain.chain)
        assert (stream, found) == (minute.stream, chain.chain)
        assert sum(f"bed-{bed}".encode() in proof for bed in (1, 2, 3)) == 1
        parts = decode(SampleProof, proof, 2**20)
        forged = replace(minute, stream=replace(minute.stream, values=(99, 99)))
        for other in (forged, replace(minute, salt=bytes(32)), replace(minute, number=2)):
            with pytest.raises(ProofError, match="samples"):
                check_proof(encode(replace(parts, minute=other)))
    with pytest.raises(ProofError, match="chain"):
        check_proof(proof, bytes(32))


def test_records_carry_their_proofs(proven: tuple[GatewayFolder, Chain]) -> None:
    """Whoever may read the Observation can have each of its minutes proven."""
    folder, _ = proven
    first = next(proven_minutes(folder.minute(1)))
    (line,) = observations({"P1": [first]})
    shown: dict[str, Any] = json.loads(line)
    assert shown["subject"] == {"reference": "Patient/P1"}
    assert shown["valueSampledData"]["data"] == "61 61"
    (data,) = minutes_in(shown)
    assert decode(ProvenMinute, data, 2**20) == first


def test_whose_bed_it_was() -> None:
    """By the times in the list; a minute with two patients is nobody's."""
    table = "device,patient,from,until\nbed-1,P1,-,2026-09-21T14:13:21Z\nbed-1,Patient/P2,2026-09-21T14:13:21Z,-\n"
    stays = read_stays(table, "beds.csv")
    for seconds, patient in (((0, 0.5), "P1"), ((1, 2), "P2"), ((0, 1), None)):
        collector = Collector()
        collector.add([peer_activity(second) for second in seconds], START)
        assert whose(collector.close(START)[0], stays) == patient
    with pytest.raises(InvalidInput, match="two patients"):
        read_stays(table.replace("2026-09-21T14:13:21Z,-", "2026-09-21T14:13:20Z,-"), "beds.csv")
    with pytest.raises(InvalidInput, match="line 2"):
        read_stays(table.replace("bed-1,P1,-", "bed-1,P1,yesterday"), "beds.csv")
