"""On protocol version 3, members suspend each other and set the notice period without passing files around."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from p2pledger.cli.common.exit_statuses import REFUSED
from p2pledger.health.protocol_versions import three
from tests.support.client.town import Town, run, said, town_in
from tests.unit.cli.governance.test_members import AGENCY, CITY, FUND, LAKE, shown

pytestmark = pytest.mark.slow


@pytest.fixture
def third(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Town]:
    with town_in(tmp_path, monkeypatch, three.RULES) as made:
        yield made


def test_both_kinds_of_proposal_are_listed_and_voted_on_alike(third: Town) -> None:
    assert shown(third, "member", "suspend", AGENCY) == {"proposal": 1, "adopted": False}
    shown(third, "proposal", "parameters", "notice_ms=60000")
    suspension, parameters = shown(third, "proposal", "list")
    assert suspension["change"] == f"suspend {AGENCY}" and suspension["waits for"].endswith(CITY)
    assert parameters["change"] == "notice_ms 86400000 -> 60000"
    shown(third, "proposal", "agree", "1", name=LAKE)
    late = run("member", "suspend", AGENCY, *third.as_organisation(FUND), expect=REFUSED)
    assert "already suspended" in late.exception.__notes__[0]
    assert [shown(third, "member", "resume", AGENCY, name=name)["adopted"] for name in (LAKE, FUND)] == [False, True]


def test_an_older_chain_is_told_to_use_a_draft(town: Town) -> None:
    assert "--with NAME" in said(run("member", "suspend", AGENCY, *town.as_organisation(), expect=2))


def test_a_validator_is_not_handed_over(third: Town) -> None:
    refused = run("member", "hand-over", LAKE, "--to", third.file("file"), "--yes", *third.as_organisation(), expect=2)
    assert "'member leave' first" in said(refused)
