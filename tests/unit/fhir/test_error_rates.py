"""The manual reports the error rates that the labelled charts give today."""

from pathlib import Path

import pytest

from tests.labelled.errors import PARTS, errors_in


@pytest.mark.parametrize("part", PARTS)
def test_the_manual_has_both_error_rates(part):
    errors = errors_in(part)
    rates = ((len(errors.shown), errors.sensitive), (len(errors.hidden), errors.ordinary))
    cells = " | ".join(f"{wrong} of {total} ({100 * wrong / total:.1f} %)" for wrong, total in rates)
    assert cells in (Path(__file__).parents[3] / "docs" / "records.md").read_text("utf-8"), errors
