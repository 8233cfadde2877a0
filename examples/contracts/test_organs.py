"""Test who gets an organ from the waiting list."""

from pathlib import Path

import pytest

from p2pledger.contracts import Call, Id, Unmet
from p2pledger.contracts.testing import Sandbox

SOURCE = Path(__file__).with_name("organs.py").read_text()
CENTRE = Call(Id(b"c" * 16), "hospital", Id(b"c" * 16), (), 0)
AGENCY = Call(Id(b"a" * 16), "agency", Id(b"a" * 16), (), 0)


def handle(number: int) -> bytes:
    return number.to_bytes(16, "big")


def listed(*entries: tuple[str, int]) -> Sandbox:
    """Return a list with these blood groups and urgencies. The candidates are numbered in the order of listing."""
    organs = Sandbox(SOURCE, "organs.py")
    for number, (group, urgency) in enumerate(entries):
        organs.call("add", CENTRE._replace(time_ms=number), handle(number), group, urgency)
    return organs


def offer(organs: Sandbox, organ: int, group: str) -> int:
    ((_, offered),) = organs.call("offer", AGENCY, handle(organ), group)
    return int.from_bytes(offered["candidate"], "big")


def test_urgency_comes_first_and_then_the_time_waited() -> None:
    organs = listed(*[("A", 1)] * 100, ("A", 2))
    organs.call("set_urgency", CENTRE, handle(70), 3)
    organs.call("withdraw", CENTRE, handle(0))
    assert [offer(organs, organ, "A") for organ in range(4)] == [70, 100, 1, 2]
    assert len(organs.rows("waiting", "A")) == len(organs.rows("by_centre", CENTRE.caller)) == 96


def test_an_organ_goes_only_to_a_compatible_group() -> None:
    organs = listed(("O", 9), ("A", 5), ("B", 3), ("AB", 1))
    assert [offer(organs, 0, "B"), offer(organs, 1, "B"), offer(organs, 2, "O")] == [2, 3, 0]
    with pytest.raises(Unmet, match="no compatible candidate"):
        offer(organs, 3, "AB")


def test_only_its_own_centre_changes_an_entry() -> None:
    with pytest.raises(Unmet, match="only the candidate's centre"):
        listed(("A", 1)).call("set_urgency", AGENCY, handle(0), 9)
