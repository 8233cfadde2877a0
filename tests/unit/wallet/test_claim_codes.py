"""Claim codes forgive how people type, and catch their mistakes."""

import pytest

from p2pledger.primitives.errors import InvalidInput
from p2pledger.wallet.claim_codes import ClaimCode

CODE = ClaimCode("0123456789ABCDEFGHJKMN")


def test_a_generated_code_can_be_typed_back_and_is_not_in_its_repr() -> None:
    code = ClaimCode.generate()
    assert ClaimCode.parse(str(code)) == code != ClaimCode.generate()
    assert [len(group) for group in str(code).split("-")] == [4] * 6 and repr(code) == "ClaimCode()"


def test_case_separators_and_lookalikes_do_not_matter() -> None:
    typed = str(CODE).lower().replace("0", "O").replace("1", "l").replace("-", " \N{EN DASH} ")
    assert ClaimCode.parse(f" {typed}\n") == CODE


@pytest.mark.parametrize(
    "typed", ["", str(CODE)[:-1], f"{CODE}0", *(str(CODE).replace("23", wrong) for wrong in ("32", "2U", "2é", "24"))]
)
def test_a_mistake_is_refused_without_quoting_the_code(typed: str) -> None:
    with pytest.raises(InvalidInput, match="claim code") as raised:
        ClaimCode.parse(typed)
    assert "4567" not in str(raised.value)
