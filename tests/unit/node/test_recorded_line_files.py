"""Files with log lines, as release 0.3.0 wrote them, still open whole: snapshot format 6 and state handover format 2.

`line-files.tar.xz` has both files of the home that `test_line_store.lived` makes, the genesis of its chain, and that of
the recovered chain. Never record it again: a change of format needs a new format number and another recording.
"""

import tarfile
from pathlib import Path

import pytest

from p2pledger.chain.continuation import NextGenesis
from p2pledger.chain.genesis import VerifiedGenesis, parse_genesis
from p2pledger.engine.executor import genesis_flush
from p2pledger.engine.lines.export import VerifiedLines
from p2pledger.health.access.log import decode_line
from p2pledger.health.protocol_versions import KNOWN
from p2pledger.node.chain_recovery import state_handover
from p2pledger.node.maintenance import snapshot


@pytest.fixture
def recorded(tmp_path: Path) -> Path:
    with tarfile.open(Path(__file__).with_name("line-files.tar.xz")) as archive:
        for member in archive:
            (tmp_path / member.name).write_bytes(archive.extractfile(member).read())
    return tmp_path


def assert_whole(lines: VerifiedLines | None) -> None:
    assert lines is not None and lines.count_missing() == 0
    assert [decode_line(line).sequence for _, line in lines] == [1, 2, 3, 4, 5]


def test_a_snapshot_of_format_6_verifies_with_its_lines(recorded: Path) -> None:
    founding = VerifiedGenesis(parse_genesis((recorded / "genesis").read_bytes()))
    with (recorded / "snapshot").open("rb") as file:
        assert next(snapshot.parts(file))[1].format == 6
        file.seek(0)
        assert_whole(snapshot.check(founding, file).lines)


def test_a_state_handover_of_format_2_starts_the_recovered_chain_with_its_lines(recorded: Path) -> None:
    founding, path = VerifiedGenesis(parse_genesis((recorded / "next-genesis").read_bytes())), recorded / "inheritance"
    genesis = founding.genesis
    assert isinstance(genesis, NextGenesis) and next(state_handover._parts(path)).format == 2
    blocks, rows = state_handover.read(path, genesis.continues.chain)
    assert genesis.continues.tip.hash in blocks
    genesis_flush(KNOWN, founding, rows)  # Raises unless the rows have the root that the genesis names.
    assert_whole(state_handover.read_lines(path, KNOWN, genesis, rows))
