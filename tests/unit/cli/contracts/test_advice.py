"""A command's advice is added only to the refusals that it explains."""

import pytest

from p2pledger.cli.contracts.display import with_advice
from p2pledger.primitives.errors import Code, Refused, Rejected


@pytest.mark.parametrize(
    ("error", "notes"),
    [(Refused(Code.E_QUOTA), ["the rows are full"]), (Rejected(Code.E_QUOTA, "too many refusals"), [])],
)
def test_a_key_at_its_limit_of_refusals_is_not_told_of_a_contracts_quota(error: Exception, notes: list[str]) -> None:
    with pytest.raises(type(error)), with_advice({Code.E_QUOTA: "the rows are full"}):
        raise error
    assert getattr(error, "__notes__", []) == notes
