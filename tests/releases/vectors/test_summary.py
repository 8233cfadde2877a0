"""The messages behind the clinical summary keep their encodings, which browsers and older services rely on."""

import json
from pathlib import Path

from p2pledger.health.records.commitments import RecordRef
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.records.wire.custodian_wire import PageReply, WindowContent
from p2pledger.records.wire.patient_wire import FetchOwnPart
from p2pledger.records.wire.summary_wire import IdentifyPatient, ListPage, PatientKeyReply, RecordWindow
from p2pledger.service.http.portal_wire import PortalAnswer, PortalRead, PortalStaff, SignedPortalRead

PATH = Path(__file__).with_name("summary.json")


def vectors() -> dict[str, str]:
    organisation, pid, ref, key = b"o" * 16, b"p" * 16, RecordRef(b"b" * 16, 7), SigningKey(bytes(32))
    read = PortalRead(organisation, "Patient?_id=1", 1_000, PortalStaff("dr-weber", "BTG", "a fall", 2))
    messages = [
        ListPage(organisation, pid, "TREAT", (RecordWindow(("other",), ("Binary",), 1, 2, "id", True),)),
        PageReply((), (WindowContent((ref,), True, "limited"),)),
        IdentifyPatient(key.public),
        PatientKeyReply(pid, b"x" * 32),
        FetchOwnPart(None, (ref,)),
        SignedPortalRead(read, key.public, key.sign(read.to_sign(b"c" * 32))),
        PortalAnswer(200, b"{}"),
    ]
    return {type(one).__name__: encode(one).hex() for one in messages}


def test_the_vectors_are_unchanged() -> None:
    assert json.loads(PATH.read_text()) == vectors()
