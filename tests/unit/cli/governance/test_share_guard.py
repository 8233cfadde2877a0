"""The commands refuse a change of validators that would lose shares, and `doctor` says who lacks one."""

import json
from contextlib import ExitStack, nullcontext
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from p2pledger.client import share_guard
from p2pledger.custodian.checks.checkup import Checkup
from p2pledger.custodian.checks.key_shares import judge_shares
from p2pledger.execution.proposals import SeatsChange
from p2pledger.health.key_release.lost_shares import LostShares
from p2pledger.health.key_release.share_census import ShareCount
from p2pledger.health.protocol_versions import KNOWN
from p2pledger.health.wire.share_api import ShareCountsReply
from p2pledger.primitives.errors import Unavailable
from tests.support.client.town import NAMES, run, said, town_in
from tests.support.ledger.members import NAMES as VALIDATORS
from tests.support.ledger.members import Members

CITY, LAKE, FUND, AGENCY = NAMES


def count_of(seats, lacking=(), away=(), **more):
    """Count threshold key 1 among these seats. `lacking` and `away` are positions in `seats`."""
    groups = [at for at in range(len(seats)) if at not in (*lacking, *away)], lacking, (), away
    nodes = (tuple(seats[at].node for at in group) for group in groups)
    return replace(ShareCount(1, 0, 3, tuple(seat.id for seat in seats), *nodes), **more)


@pytest.fixture
def town_with(tmp_path, monkeypatch):
    """Return a function that makes a town of a protocol version, whose nodes report what is put into `town.says`."""

    def make(rules):
        town = stack.enter_context(town_in(tmp_path, monkeypatch, KNOWN[rules]))
        by_node = {seat.node: seat for seat in town.founding.validators.members}
        seats = [by_node[home.node] for home in town.homes]

        async def counts(_):
            return ShareCountsReply(0, (count_of(seats, **town.says),), 0)

        monkeypatch.setattr(share_guard, "share_counts", counts)
        town.says = {}
        return town

    with ExitStack() as stack:
        yield make


def open_proposals(town):
    return json.loads(run("proposal", "list", *town.as_organisation(), "--output", "json").stdout)


@pytest.mark.slow
@pytest.mark.parametrize(("says", "who"), [("lacking", f"no share at {LAKE}"), ("away", f"no answer from {LAKE}")])
def test_version_3_takes_no_proposal_or_vote_that_leaves_too_few_shares(town_with, says, who):
    town = town_with(3)
    town.says = {says: (1,)}
    for words in (["leave", *town.as_organisation(AGENCY)], ["remove", AGENCY, *town.as_organisation()]):
        refusal = said(run("member", *words, input="y\n", expect=75))
        assert "only 2 shares of threshold key 1 would stay" in refusal and who in refusal
    assert open_proposals(town) == []
    town.says = {}
    run("member", "remove", AGENCY, *town.as_organisation())
    town.says = {says: (1,)}
    run("proposal", "agree", 1, *town.as_organisation(FUND), expect=75)
    run("proposal", "reject", 1, *town.as_organisation(FUND))
    run("member", "remove", LAKE, *town.as_organisation(FUND))


@pytest.mark.slow
def test_version_4_takes_the_proposal_and_says_what_it_waits_for(town_with):
    town = town_with(4)
    town.says = {"lacking": (1,)}
    assert "the change waits" in run("member", "leave", *town.as_organisation(AGENCY), input="y\n").stderr
    (row,) = open_proposals(town)
    assert row["waits for"].startswith("key shares: only 2") and LAKE in row["waits for"]


@pytest.mark.parametrize("size", [3, 4])
async def test_version_3_waits_for_a_resharing_only_if_enough_shares_will_stay_after_it(monkeypatch, size):
    """The key is still shared among an earlier set. Three validators will need all three shares of it."""
    present = Members(*VALIDATORS[:size], rules=3).present
    seats = present.validators

    async def counts(_):
        return ShareCountsReply(0, (count_of(seats[:3]),), 0)

    monkeypatch.setattr(share_guard, "share_counts", counts)
    refusal = pytest.raises(Unavailable, match="Admit another validator first")
    with refusal if size == 3 else nullcontext():
        await share_guard.guard_shares(
            None, SimpleNamespace(present=present), SeatsChange((seats[0].id,), ()), LostShares((1,), {})
        )


def findings(rules=4, new_key_failures=0, renewed=False, **says):
    seats = Members(*VALIDATORS[:4], rules=rules).present.validators
    count = count_of(seats, **says)
    if renewed:
        count = replace(count, receivers=count.receivers[:3])
    charter = SimpleNamespace(rules=rules, validators=SimpleNamespace(members=seats))
    names = {seat.node: name for seat, name in zip(seats, NAMES, strict=True)}
    ledger = SimpleNamespace(epochs=SimpleNamespace(names=names, charters=SimpleNamespace(newest=charter)))
    checkup = Checkup(CITY)
    judge_shares(checkup, ShareCountsReply(0, (count,), new_key_failures), ledger)
    return checkup.findings


@pytest.mark.parametrize("says", [{}, {"away": (1,)}, {"failures": 1}, {"renewed": True, "rules": 3}])
def test_doctor_finds_no_fault_while_every_running_node_has_its_share(says):
    assert findings(**says) == []


@pytest.mark.parametrize(
    ("says", "member", "reason", "remedy"),
    [
        ({"lacking": (1,)}, LAKE, "no share of threshold key 1", "gets one within minutes"),
        ({"lacking": (1,), "is_resharing": True}, LAKE, "a refresh is in progress", "wait"),
        ({"failures": 2}, None, "keeps restarting", "threshold-key status"),
        ({"new_key_failures": 2}, None, "keeps restarting", "threshold-key status"),
        ({"lacking": (1,), "renewed": True, "rules": 3}, None, "cannot finish", "adopt version 4"),
        ({"lacking": (1,), "away": (2,)}, None, "no record opens now", "keep their disks"),
        ({"lacking": (1, 2)}, None, "is lost", "--new-key"),
    ],
)
def test_doctor_fails_at_every_member(says, member, reason, remedy):
    (finding,) = findings(**says)
    assert finding.member == member and reason in finding.reason and remedy in finding.remedy
    assert ("--new-key" in finding.remedy) == (reason == "is lost")
