"""Every threat that we claim to withstand has a test that shows it, or a reason why there is none."""

import re

import pytest

from tests.lint.claims.threats import report, shown_attacks, threats

pytestmark = pytest.mark.slow


def test_every_row_has_an_attack_test_or_a_reason() -> None:
    shown = {row for attack in shown_attacks() for row in attack.rows}
    reasoned = {row for row, threat in threats().items() if threat.untested}
    assert threats().keys() - shown - reasoned == set(), "neither shown nor reasoned"
    assert shown - threats().keys() == set(), "no such row in tests/lint/claims/threats.toml"
    assert reasoned & shown == set(), "a reason for something that is shown"


def test_every_attack_test_names_what_it_switches_off() -> None:
    """That it really mattered is seen to by the fixture when the test runs."""
    assert [attack.name for attack in shown_attacks() if not attack.checks] == []


def test_the_report_has_every_threat_and_every_attack_test() -> None:
    """`python -m tests.lint.claims.threats` prints it."""
    text = report()
    assert re.findall(r"^## (T\d+)$", text, re.MULTILINE) == list(threats())
    assert [row for row, threat in threats().items() if threat.attack not in text or threat.outcome not in text] == []
    assert [attack.name for attack in shown_attacks() if f"{attack.path} `{attack.name}`" not in text] == []
