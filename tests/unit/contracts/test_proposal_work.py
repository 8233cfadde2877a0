"""A proposal is priced by its syntax nodes, so the work for one node must not grow with the types that it uses."""

import sys

import pytest

from p2pledger.contracts.checker import check
from p2pledger.contracts.compatibility import upgrade_obstacles
from p2pledger.contracts.parser import translate

FIELDS = "".join(f"    f{number}: int\n" for number in range(16))


def rows(item, width):
    """Return a row `Wide` with a tuple of rows that have `width` fields."""
    fields = "".join(FIELDS.splitlines(keepends=True)[:width])
    return f"class {item}(NamedTuple):\n{fields}class Wide(NamedTuple):\n    items: tuple[{item}, ...]\n"


def calls_of(work):
    """Count the calls of Python functions, which do not depend on the machine's load."""
    events, before = [], sys.getprofile()
    sys.setprofile(lambda _frame, event, _argument: events.append(event))
    try:
        work()
    finally:
        sys.setprofile(before)
    return events.count("call")


def reads(width, count):
    data = translate(rows("Item", width) + "t = Table[int, Wide]()\ndef f() -> None:\n" + "    x = t[1]\n" * count)
    return calls_of(lambda: check(data))


def renames(width, count):
    tables = "".join(f"t{number} = Table[int, Wide]()\n" for number in range(count))
    old, new = (check(translate(rows(item, width) + tables)) for item in ("Item", "Line"))
    return calls_of(lambda: list(upgrade_obstacles(old, new)))


@pytest.mark.parametrize("work", [reads, renames])
def test_further_uses_of_a_row_cost_the_same_however_many_fields_its_items_have(work):
    assert work(16, 5) - work(16, 1) == work(1, 5) - work(1, 1) > 0
