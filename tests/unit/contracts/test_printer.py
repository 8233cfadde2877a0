"""Voters can tell a program's text from its code."""

import pytest

from p2pledger.contracts.parser import translate
from p2pledger.contracts.printer import to_source

CHECK = "require(call.time_ms > 0, 'too early')"


def printed(docstring):
    return to_source(translate(f"{docstring!r}\n@action\ndef pay(call: Call) -> None:\n    {docstring!r}\n    return"))


@pytest.mark.parametrize("gap", ["\n    ", "\n\n    ", " " * 300])
def test_a_docstring_cannot_pose_as_a_check(gap):
    lines = printed(f'"""First check."""{gap}{CHECK}{gap}"""Then pay."""').splitlines()
    assert {line.lstrip()[0] for line in lines if "time_ms" in line} in ({'"'}, {"'"})
    assert max(map(len, lines)) <= 120


@pytest.mark.parametrize("docstring", ["Pay an invoice.", "", "_doc1"])
def test_a_short_docstring_keeps_its_usual_form(docstring):
    assert f'    """{docstring}"""' in printed(docstring).splitlines()
