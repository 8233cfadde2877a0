"""An upgrade may add fields, another contract may read a public table, and every refusal says what differs."""

import pytest

from p2pledger.contracts.testing import Sandbox
from p2pledger.primitives.errors import InvalidInput
from tests.generated.fuzz.contract_programs import CALL

OWNER = """class Line(NamedTuple):
    code: Code
class Claim(NamedTuple):
    cents: int
    lines: tuple[Line, ...]
    stage: str = "open"
claims = Table[int, Claim](public=True)
by_cents = Index(claims, "cents")
queue = OrderedTable[int, int]()
@action
def put(call: Call, key: int) -> None:
    claims[key] = Claim(key, (Line(Code("A1")),))
"""
WIDER = OWNER.replace("Code\nclass", "Code\n    units: int = 1\nclass").replace(
    '"open"\n', '"open"\n    notes: tuple[int, ...] = (7,)\n'
)
READER = """class Line(NamedTuple):
    code: Code
class Claim(NamedTuple):
    cents: int
    lines: tuple[Line, ...]
theirs = ForeignTable[int, Claim]("owner", "claims")
@action
def copy(call: Call, key: int) -> None:
    emit(theirs[key])
"""


def test_old_rows_get_the_defaults_of_new_fields_and_keep_their_index():
    sandbox = Sandbox(OWNER)
    sandbox.call("put", CALL, 5)
    sandbox.upgrade(
        WIDER.replace("Claim", "Invoice")
        + "@action\ndef add(call: Call) -> None:\n"
        + "    old = claims[5]\n    claims[5] = old._replace(cents=old.notes[0] + old.lines[0].units)"
    )
    assert sandbox.row("claims", 5) == {
        "cents": 5,
        "lines": ({"code": "A1", "units": 1},),
        "stage": "open",
        "notes": (7,),
    }
    sandbox.call("add", CALL)
    assert [(row.key, row.value["cents"]) for row in sandbox.rows("by_cents")] == [(5, 8)]


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ("queue = OrderedTable[int, int]()", "", "must keep the table queue"),
        ("OrderedTable[int, int]", "OrderedTable[int, bool]", "table queue: its value was int and is now bool"),
        ("OrderedTable[int, int]", "OrderedTable[Id, int]", "its key must be int, but is Id"),
        ("OrderedTable", "Table", "cease to be an OrderedTable"),
        ("public=True", "", "must stay public"),
        ('    stage: str = "open"\n', "", "Claim lacks the field stage"),
        ("stage:", "state:", "Claim has state where it had stage"),
        ('str = "open"', "int = 0", "Claim.stage was str and is now int"),
        ('"open"', '"paid"', "Claim.stage must keep its default 'open'"),
        ("Code\nclass", "Code\n    units: int\nclass", "the new field Line.units needs a default"),
        ('(claims, "cents")', '(claims, "stage")', "keep the index by_cents as it is: on claims, by cents"),
        ("queue =", 'by_stage = Index(claims, "stage")\nqueue =', "the new index by_stage would lack the rows"),
    ],
)
def test_an_upgrade_that_would_misread_rows_says_what_differs(old, new, words):
    definitions = OWNER[: OWNER.index("@action")]
    with pytest.raises(InvalidInput, match=words):
        Sandbox(OWNER).upgrade(definitions.replace(old, new))


def test_a_reader_sees_the_fields_that_it_declared_in_rows_of_any_version():
    owner = Sandbox(OWNER)
    older = Sandbox(READER, others={"owner": owner})
    owner.call("put", CALL, 1)
    owner.upgrade(WIDER)
    owner.call("put", CALL, 2)
    newer = Sandbox(READER.replace("Code\nclass", "Code\n    units: int = 1\nclass"), others={"owner": owner})
    for key in (1, 2):
        assert older.call("copy", CALL, key) == [("Claim", {"cents": key, "lines": ({"code": "A1"},)})]
        assert newer.call("copy", CALL, key) == [("Claim", {"cents": key, "lines": ({"code": "A1", "units": 1},)})]


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ('"claims"', '"bills"', "owner has no table bills; it has: claims, queue"),
        ('"claims"', '"queue"', "not public"),
        ("cents: int", "cents: bool", "Claim.cents is int, but is declared as bool"),
        ("cents:", "euros:", "must have the fields cents, lines, stage, notes in this order"),
        ("Code\nclass", "Code\n    units: int\nclass", "Line.units must have the default 1"),
        ('"owner"', '"other"', "pass its sandbox"),
    ],
)
def test_a_declaration_that_does_not_fit_the_other_contract_says_what_differs(old, new, words):
    with pytest.raises(InvalidInput, match=words):
        Sandbox(READER.replace(old, new), others={"owner": Sandbox(WIDER)})
