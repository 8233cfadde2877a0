"""Everybody who is refused can look up why, at the terminal and in the manual."""

import json
import re

import pytest
from click.testing import CliRunner

from p2pledger.cli.common import exit_statuses
from p2pledger.cli.main import exit_status, main, root
from p2pledger.primitives.errors import Code, Refused, Rejected


def test_every_code_says_what_to_do():
    """A new code comes with its advice."""
    assert [code.name for code in Code if not code.advice.endswith(".")] == []


def test_every_exit_status_says_what_to_do():
    """So does a new status."""
    numbers = {value for name, value in vars(exit_statuses).items() if name.isupper() and isinstance(value, int)}
    assert set(exit_statuses.ADVICE) == numbers


def test_commands_that_an_advice_names_exist():
    """`identity register` can be typed as it stands."""
    for code in Code:
        for words in re.findall(r"`([a-z][a-z -]+)`", code.advice):
            shown = CliRunner().invoke(root, [*words.split(), "--help"])
            assert shown.exit_code == 0, f"{code.name}: p2pledger {words}"


def test_codes_and_statuses_are_looked_up_by_name():
    """In any case; unknown names are wrong usage."""
    found = CliRunner().invoke(root, ["explain", "e_busy", "78", "--output", "json"])
    busy, config = json.loads(found.stdout)
    assert (busy["name"], busy["number"], busy["status"]) == ("E_BUSY", 10, 75)
    assert config["status"] == 78
    with pytest.raises(SystemExit) as ended:
        main(["explain", "E_NOTHING"])
    assert ended.value.code == 2


@pytest.mark.parametrize("error", [Refused(Code.E_REVOKED), Rejected(Code.E_REVOKED, "consent 12ab")])
def test_a_refusal_says_what_to_do_below_its_code(error, monkeypatch, capsys):
    """The first line is for programs, too; the second for people."""

    def refuse(**_options):
        raise error

    monkeypatch.setattr(root, "main", refuse)
    with pytest.raises(SystemExit) as ended:
        main([])
    first, second = capsys.readouterr().err.splitlines()
    assert "E_REVOKED" in first
    assert second == Code.E_REVOKED.advice
    assert ended.value.code == exit_status(error) == 4
