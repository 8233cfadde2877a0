"""Complaints, staff names, scopes, searches and findings keep their encodings, as sent and as stored."""

import json
from pathlib import Path

from p2pledger.health.records.commitments import RecordRef
from p2pledger.portal.staff.officer.cases import Findings
from p2pledger.portal.staff.search_log import StaffSearch
from p2pledger.primitives.codec import encode
from p2pledger.records.wire import privacy_wire as wire

PATH = Path(__file__).with_name("privacy.json")


def vectors() -> dict[str, str]:
    pid = b"p" * 16
    line, name = wire.LineRef(pid, 7), wire.StaffName(b"o" * 16, b"d" * 16, "Jörg Weber", b"s" * 64)
    complaint = wire.Complaint(line, "Who?", 1_000, wire.ComplaintAnswer("justified", "Your surgeon.", "Rossi", 2_000))
    messages = [
        wire.KeepStaffNames((name,)),
        wire.ExplainLines(pid, (line,)),
        wire.ExplainShown(pid, (line,)),
        wire.ExplainedReply((wire.Explanation(name, ("physician",), ("allergy",), complaint),)),
        wire.Complain(pid, line, "Who?"),
        wire.KeepErasureLetter(pid, b"e" * 16, b"sealed"),
        wire.GetScope(pid, line),
        wire.ScopeReply(wire.AccessScope(b"s" * 32, (RecordRef(b"b" * 16, 3),))),
        StaffSearch(1_000, "dr-weber", "Jörg Weber", "müller", False, (pid,)),
        Findings(b"s" * 32, "The ward confirms it.", "Rossi"),
    ]
    return {type(one).__name__: encode(one).hex() for one in messages}


def test_the_vectors_are_unchanged() -> None:
    assert json.loads(PATH.read_text()) == vectors()
