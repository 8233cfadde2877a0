"""Nobody reads "1 records", and programs get the JSON that they got from release 0.1.0."""

import json

import pytest

from p2pledger.cli.common.output import CommandContext
from p2pledger.client.plurals import counted, for_people


def test_only_one_is_singular():
    """An s is added, unless the plural is given."""
    assert [counted(number, "record") for number in (0, 1, 2, 21)] == [
        "0 records",
        "1 record",
        "2 records",
        "21 records",
    ]
    assert [counted(number, "batch was", "batches were") for number in (1, 2)] == ["1 batch was", "2 batches were"]


@pytest.mark.parametrize(
    ("released", "read"),
    [
        ("1 readers named on the consent card", "1 reader named on the consent card"),
        ("1 parts of the chart, of 1 authors only", "1 part of the chart, of 1 author only"),
        ("1 records are being erased by 1 holders", "1 record is being erased by 1 holder"),
        ("11 readers named on the consent card", "11 readers named on the consent card"),
        ("opened without the ledger, from an emergency summary", "opened without the ledger, from an emergency note"),
        ("Ward 1 records", "Ward 1 records"),
    ],
)
def test_released_sentences_are_mended_for_people(released, read):
    """Other numbers, and words that are not ours, stay."""
    assert for_people(released) == read


def test_tables_are_mended_and_json_is_not(capsys):
    """The same row in both forms."""
    row = {"who": "1 readers named on the consent card"}
    CommandContext(None, "table").show_all([row], ["who"])
    assert "1 reader named" in capsys.readouterr().out
    CommandContext(None, "json").show_all([row], ["who"])
    assert json.loads(capsys.readouterr().out) == [row]
