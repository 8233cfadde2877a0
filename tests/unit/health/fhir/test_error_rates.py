"""A change to the tables or to inheritance does not change the errors in the labelled charts unnoticed."""

import pytest

from tests.support.labelled.errors import errors_in

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(("part", "shown", "hidden"), [("tuning", 12, 6), ("held_out", 5, 3)])
def test_the_labelled_charts_have_their_known_numbers_of_errors(part, shown, hidden):
    errors = errors_in(part)
    assert (len(errors.shown), len(errors.hidden)) == (shown, hidden), errors
