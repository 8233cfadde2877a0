"""The network page classifies an event by its module, so moving a module must not change the kind unnoticed."""

from typing import get_args

from p2pledger.health.enrolment.paper import PaperRecorded
from p2pledger.health.enrolment.policy import PaperConsentVoted
from p2pledger.health.registry import AnyEvent
from p2pledger.portal.network.blocks import _KINDS, _kind_in


def test_every_row_names_a_module_that_defines_an_event():
    modules = {f"{event.__module__}." for event in get_args(AnyEvent)}
    assert [name for name in _KINDS if not any(one.startswith(f"p2pledger.{name}.") for one in modules)] == []


def test_a_vote_on_paper_consents_is_governance_and_a_paper_form_is_a_consent():
    assert _kind_in(PaperConsentVoted.__module__) == "governance"
    assert _kind_in(PaperRecorded.__module__) == "consent"
