"""P10b on one replica: it goes after a validator that waits in the next view, and takes the others along."""

import pytest

from p2pledger.consensus import effects as do
from p2pledger.consensus import events as on
from p2pledger.consensus.messages import ViewChange
from p2pledger.primitives.ids import View
from tests.support.ledger.consensus_stage import Stage


@pytest.fixture
def voter() -> Stage:
    """Validator d: not a primary before view 3."""
    return Stage("d")


def test_it_asks_for_the_next_view_and_passes_on_what_the_other_said(voter: Stage) -> None:
    """P10b: those who have no link to the one that waits learn of it as well."""
    waits = voter.view_change("c", 1)
    voter.sees(waits)
    voter.happens(on.ValidatorWaits(View(0), voter.id("c")))
    assert [(sent.to, sent.signed.message) for sent in voter.asked(do.SendSigned)] == [(None, waits)]  # type: ignore[attr-defined]
    assert voter.said(ViewChange) == [voter.view_change("d", 1)]


def test_it_goes_after_nobody_twice(voter: Stage) -> None:
    """P10b: what was found in another view, or while it was changing itself, is stale."""
    voter.happens(on.ValidatorWaits(View(1), voter.id("c")))
    assert voter.said(ViewChange) == []
    voter.happens(on.WorkChanged(has_work=True))
    voter.fires()
    voter.happens(on.ValidatorWaits(View(0), voter.id("c")))
    voter.happens(on.ValidatorWaits(View(1), voter.id("c")))
    assert voter.said(ViewChange) == [voter.view_change("d", 1)]
