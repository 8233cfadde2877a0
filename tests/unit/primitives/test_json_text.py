"""What people hand in as JSON says one thing to everybody."""

import pytest

from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import read_json


@pytest.mark.parametrize(
    ("document", "message"),
    [
        ('{"a": {"type": "deny", "type": "permit"}}', "not a card: key 'type' appears twice in one object"),
        ('{"Mrs Miller": 1, "Mrs Miller": 2}', "not a card: key of 10 characters appears twice in one object"),
        ('{"a": NaN}', "not a card: NaN is not a JSON number"),
        ('{"a": "\\ud800"}', "not a card: it contains an unpaired Unicode surrogate escape"),
        ("[" * 100_000, "not a card: "),
        pytest.param('[{"a":' * 500 + "[]" + "}]" * 500, "not a card: it is nested more than 1,000 levels", id="deep"),
        ("{} {}", "not a card: Extra data"),
        ("", "not a card: "),
    ],
)
def test_what_can_be_read_in_two_ways_is_not_read(document: str, message: str) -> None:
    """The refusal says what is wrong, and repeats no text of a person."""
    with pytest.raises(InvalidInput) as refused:
        read_json(document, "a card")
    assert str(refused.value).startswith(message)
