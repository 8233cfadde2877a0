"""A log line's note on the policies: when it is written, when it is believed, and how it reads."""

import pytest
from msgspec.structs import replace

from p2pledger.health.access.policy_notes import PolicyVerdict, split_note, with_note
from p2pledger.primitives.errors import Code
from tests.support.ledger.ledger import id16
from tests.unit.health.access.test_log_format import LEASE

AGREED, REFUSED = PolicyVerdict("a", 1), PolicyVerdict("b", 2, "no")


def test_a_verdict_names_its_policy_and_reason():
    assert (str(AGREED), str(REFUSED)) == ("policy a (version 1) agreed", "policy b (version 2) refused: no")


@pytest.mark.parametrize(
    ("decision", "believed"), [(Code.OK, (AGREED,)), (Code.E_POLICY, (REFUSED,)), (Code.E_NO_CONSENT, ())]
)
def test_only_the_verdicts_that_match_the_decision_are_believed(decision, believed):
    """Before protocol version 3, a reader could put any note among the labels."""
    assert replace(LEASE, decision=decision, labels=with_note((), (AGREED, REFUSED))).policies == believed


@pytest.mark.parametrize(("labels", "note"), [(63, (AGREED,)), (64, ())])
def test_a_note_is_left_out_only_if_the_line_has_no_room_for_it(labels, note):
    real = (id16("HIV"),) * labels
    assert split_note(with_note(real, (AGREED,))) == (real, note)


def test_a_note_that_is_padded_with_anything_but_zeros_counts_as_a_label():
    (handle,) = with_note((), (AGREED,))
    for byte in range(1, 256):
        labels = (handle[:-1] + bytes([byte]),)
        assert split_note(labels) == (labels, ())
