"""One table says who may send each of the custodian's requests."""

from typing import get_args

from p2pledger.custodian.service.request_rules import _TABLE, RULES, Senders
from p2pledger.records.wire.custodian_wire import CustodianRequest


def sent_by(sender):
    return {kind.__name__ for kind, rule in RULES.items() if sender in rule.senders}


def test_every_request_has_exactly_one_row():
    assert set(get_args(CustodianRequest)) <= RULES.keys()
    assert sum(len(get_args(kinds)) or 1 for kinds, _, _ in _TABLE) == len(RULES)


def test_only_requests_that_carry_their_own_proof_are_open_to_anybody():
    assert sent_by(Senders.ANYBODY) == {
        *("FetchRecords", "FetchOwn", "FetchOwnPart", "FetchWalletCopy", "DraftProxyRead", "ListNotesAsProxy"),
        *("ListDuplicatesAsProxy", "AddNote", "RequestCorrection", "ListCorrections"),
    }


def test_a_request_that_a_patient_may_send_names_her():
    with_pid = {kind.__name__ for kind in RULES if "pid" in kind.__struct_fields__}
    assert sent_by(Senders.PATIENT) - with_pid == {"ListChanged", "DescribeConsents", "KeepCard", "AskNode"}
