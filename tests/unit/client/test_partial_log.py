"""A patient gets what is left of her log with its gaps marked, and no single node can hide or invent a line."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from p2pledger import __version__
from p2pledger.client.export import chain_in, verify_export, verify_partial_export
from p2pledger.client.partial_log import available_log, export_available_log
from p2pledger.health.access.log import decode_line
from p2pledger.health.i18n import ENGLISH
from p2pledger.health.wire.api import GetLog
from p2pledger.health.wire.held_lines_api import GetHeldLines, HeldLinesReply
from p2pledger.network.status_api import GetLineStatus, GetStatus, LineStatusReply, NodeLines, StatusReply
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import ProofError, Unavailable
from p2pledger.records import patient_export
from p2pledger.records.audit.balp import audit_bundle
from p2pledger.records.audit.gaps import loss_sentences
from tests.support.client.nodes import HonestNode, MisbehavingNode, client_of
from tests.support.health.world import PATIENT, PID
from tests.unit.client.test_log_pages import LINES, chain
from tests.unit.records.test_later_exports import verdict

pytestmark = pytest.mark.slow
__all__ = ["chain"]
RECORDED = Path(__file__).parents[2] / "releases" / "vectors" / "log_with_gaps.json"


def lacking(chain, *lost, forged=()):
    lines = dict(enumerate(chain.log_reply(PID).lines, 1))
    lines |= {number: encode(replace(decode_line(lines[number]), n_records=99)) for number in forged}

    async def behave(node, request):
        match request:
            case GetStatus():
                place = (chain.chain, __version__, bytes(32), True, 0, 0, True, 0, 0, 0)
                return StatusReply(request.id, *place, "", 4, 1, 3, 0, 0, (), ())
            case GetLineStatus():
                own = NodeLines(bytes(32), "", False, len(lost), 0)
                return LineStatusReply(request.id, True, own, True, True, True, 0, (), 2)
            case GetHeldLines():
                return HeldLinesReply(request.id, tuple(one for one in lines.items() if one[0] not in lost))
            case GetLog() if request.first <= LINES:
                raise Unavailable("this node lacks a line")
        return None

    return MisbehavingNode(chain, behave)


@pytest.mark.parametrize(
    ("nodes", "gaps"),
    [
        ([{3}, {3}, {3}], [(3, 3)]),
        ([{1, 2, 7}] * 2, [(1, 2), (7, 7)]),
        ([{3, 5}, {3, 6}, {5, 6}], []),
        ([{5, 1, 2}, {5, 1, 2}, {5}], [(5, 5)]),
        ([{4, 5}, {4, 5}, {5}], [(4, 5)]),
    ],
)
async def test_a_line_is_lost_only_if_no_node_can_show_it(chain, nodes, gaps):
    async with client_of(chain, [lacking(chain, *lost) for lost in nodes], PATIENT) as client:
        log = await available_log(client, PID)
    lost = {number for first, last in gaps for number in range(first, last + 1)}
    assert [(gap.first, gap.last) for gap in log.gaps] == gaps and log.is_whole == (not gaps)
    assert [(line.sequence, log.is_proven(line)) for line in log.lines] == [
        (number, number > max(lost, default=0)) for number in range(1, LINES + 1) if number not in lost
    ]


async def test_an_export_as_fhir_begins_with_the_gaps(chain):
    async with client_of(chain, [lacking(chain, 3), lacking(chain, 3)], PATIENT) as client:
        losses = loss_sentences(await available_log(client, PID), ENGLISH)
    (issue,) = json.loads(audit_bundle([], chain.chain, losses=losses))["entry"][0]["resource"]["issue"]
    assert issue["code"] == "incomplete" and issue["details"]["text"].startswith("One entry from between")


async def test_a_forged_line_is_shown_neither_in_a_gap_nor_before_it(chain):
    nodes = [lacking(chain, 1, forged=(3, 4, 7)), lacking(chain, 4), lacking(chain, 4)]
    async with client_of(chain, nodes, PATIENT) as client:
        log = await available_log(client, PID)
    assert [encode(line) for line in log.lines] == [
        one for at, one in enumerate(chain.log_reply(PID).lines, 1) if at != 4
    ]


async def test_one_answer_among_several_nodes_makes_no_gap(chain):
    async with client_of(chain, [lacking(chain, 4), HonestNode(chain)], PATIENT) as client:
        with pytest.raises(Unavailable, match="only 1 of the nodes answered"):
            await available_log(client, PID)


async def test_exports_mark_the_gap_and_never_verify_as_whole(chain, tmp_path):
    async with client_of(chain, [lacking(chain, 4)], PATIENT) as client:
        data = await export_available_log(client, PID)
        await patient_export.write_export(client, tmp_path / "export", PID, [])
    assert "the access log is incomplete: 1 of its lines" in verdict(tmp_path / "export", chain)
    for file in (data, RECORDED.read_bytes()):
        assert json.loads(file)["lines"][3]["reads"] == {"number": 4, "lost": True}
        assert [str(gap) for gap in verify_partial_export(file, chain_in(file)).gaps] == ["line 4"]
        with pytest.raises(ProofError, match="has gaps"):
            verify_export(file, chain_in(file))
    for change in (
        lambda lines: lines.pop(3),
        lambda lines: lines[1].update(lines[2]),
        lambda lines: lines[0]["reads"].update(proven=True),
    ):
        document = json.loads(data)
        change(document["lines"])
        with pytest.raises(ProofError):
            verify_partial_export(json.dumps(document, indent=1).encode() + b"\n", chain.chain)
