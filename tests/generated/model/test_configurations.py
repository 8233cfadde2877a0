"""The TLC configurations match their TLA+ modules, and TLC's output can be parsed."""

import re

import pytest

from tests.generated.model.case import FOLDER, Case, load_all
from tests.generated.model.tlc import parse

CASES = load_all()


def declared(module: str) -> set[str]:
    """The constants of a module and of those that it extends."""
    text = (FOLDER / f"{module}.tla").read_text()
    names = set(re.findall(r"^  (\w+)", text.split("CONSTANTS\n")[1].split("\n\n")[0], re.MULTILINE))
    return names | declared("Chain") if "EXTENDS Chain" in text else names


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_each_sets_the_constants_of_its_module_one_a_line(case: Case) -> None:
    """TLC 2.15 reads no more than one a line, and a name in the list of safe ones has no broken rule."""
    assert case.constants.keys() == declared(case.module)
    if case.name.startswith("unsafe-"):
        assert case.constants["Variant"] == f'"{case.name.removeprefix("unsafe-")}"'
        assert case.is_short
        assert case.rules


def test_values_of_tla_are_read() -> None:
    text = '<< "Vote",\n   TRUE, (r1 :> <<1, left>> @@\n  r2 :> <<-1, trunk>>), {2, 1}, {}, <<>> >>'
    assert parse(text) == ["Vote", True, {"r1": [1, "left"], "r2": [-1, "trunk"]}, {"set": [1, 2]}, {"set": []}, []]
