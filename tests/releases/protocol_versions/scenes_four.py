"""Chains for `record_four.py` that take paths through protocol version 4 which no test takes on an untouched state."""

from itertools import product

import pytest

from p2pledger.contracts import limits as language_limits
from p2pledger.contracts.parser import translate
from p2pledger.contracts.tree import decode_tree, encode_tree
from p2pledger.execution.governance import Propose
from p2pledger.execution.proposals import RulesChange
from p2pledger.health.consent.contracts import ConsentRevoke, PolicyException
from p2pledger.health.consent.restrictions import RESTRICTION_MARK, ChartPart, PermissionGrant, Restrict
from p2pledger.health.deployed.changes import Deploy, Retire
from p2pledger.health.deployed.proposals import ContractPropose
from p2pledger.health.policies.conditions import Condition
from p2pledger.primitives.errors import Code, InvalidInput
from tests.releases.protocol_versions.record_three import adopt
from tests.support.health.deployed_world import Chain
from tests.support.health.enrolled import ANN, ANN_KEY, TWIN
from tests.support.health.policy_world import ALWAYS, NEVER, Governed
from tests.support.health.world import ALLERGY, BERG, DOCTOR, FOREVER_MS, NOTES, NURSE
from tests.support.ledger.ledger import id16
from tests.unit.health.consent.test_proxy_limits import MOTHER, PSY, Family
from tests.unit.health.consent.test_restrictions import upgraded

PROGRAM = """class Line(NamedTuple):
    word: str
    code: Code
class Place(NamedTuple):
    is_late: bool
    owner: Id
class Found(NamedTuple):
    places: tuple[Place, ...]
WORDS = ("a", "b")
queue = OrderedTable[Place, Line]()
by_code = Index(queue, "code")
@action
def put(call: Call, is_late: bool, lines: tuple[Line, ...]) -> None:
    require(Line("b", Code("B2")) not in lines + lines, "listed")
    queue[Place(is_late, call.caller)] = lines[-1]
    emit(Found(queue.first(2)))
@action
def drop(call: Call) -> None:
    del queue[Place(True, call.caller)]
"""
ROW = "class Row(NamedTuple):\n a: int\n b: Hash\n c: Hash\n d: Hash\nrows = Table[int, Row](public=True)\n"
WIDE = ROW + "class Key(NamedTuple):\n e: Hash\n f: Hash\n g: Hash\nwide = Table[Key, Row]()\n"
ACTION = "@action\ndef f(call: Call) -> None: return\n"
INDEX = "i = Index(rows, 'a')"
WRONG_DEFINITIONS = (
    "class Outer(NamedTuple): row: Row",
    "t = Table[tuple[int, int, int, int, int], int]()",
    "t = Table[tuple[int, Row], int]()",
    "t = Table[int, Unknown]()",
    "i = Index(unknown, 'a')",
)
WRONG_STATEMENTS = (
    *("x = rows.first(1)", "x = Code(call.kind)", "x = sha256()", "sha256(1)"),
    *("x = wide[1, 2]", "x = i", "del unknown[1]"),
)


def upgrade_with_history() -> None:
    """The members vote for version 4 on a chain with older consents, a policy, a condition and a parent."""
    family = Family()
    family.policy("rule", ALWAYS)
    family.template("never", NEVER)
    assert family.grant_if("conditional", "never", purposes=("HRESCH",)) == Code.OK
    assert family.submit(MOTHER, family.for_her("by the mother", labels=PSY)) == Code.OK
    before = family.code(labels=PSY)
    adopt(family, 3, Propose(RulesChange(4)))
    assert (before, family.code(labels=PSY), family.code(purpose="HRESCH")) == (Code.OK, Code.OK, Code.E_POLICY)
    assert family.limit().code(labels=PSY, basis=id16("by the mother")) == Code.E_LABEL


def denying_consents() -> None:
    """Each way in which a `ConsentGrant` denies, signed, on paper and under a merged identity, meets each request."""
    allergies = (PolicyException(compartments=(ALLERGY,)),)
    forms = (
        {"base": "deny", "exceptions": allergies},
        {"base": "deny", "exceptions": allergies, "actor_commits": (RESTRICTION_MARK,)},
        {"exceptions": allergies},
        {"compartments": (ALLERGY,), "max_uses": 1},
    )
    for form, place in product(forms, ("signed", "paper", "merged")):
        world = upgraded(Governed())
        if place == "signed":
            assert world.submit(ANN_KEY, world.terms("own", **form)) == Code.OK
        else:
            assert world.paper(pid=TWIN, **form) == Code.OK
        if place == "merged":
            world.merged()
        for reader, compartment in product((NURSE, DOCTOR), (ALLERGY, NOTES)):
            world.read(reader, TWIN if place == "paper" else ANN, compartments=(compartment,))


def used_up_permission() -> None:
    """A permission for one access does not allow a second."""
    world = upgraded(Governed("deny"))
    assert world.submit(ANN_KEY, PermissionGrant(world.terms("once", max_uses=1))) == Code.OK
    assert [world.code(), world.code()] == [Code.OK, Code.E_USES]


def ended_conditions() -> None:
    """Accesses are priced after a condition was revoked, and after its template was retired."""
    world = upgraded(Governed())
    for name in ("kept", "retired"):
        world.template(name, ALWAYS)
        assert world.grant_if(name, name) == Code.OK
    restriction = Restrict(id16("restriction"), ANN, "patient", 0, FOREVER_MS, condition=Condition("retired"))
    assert world.submit(ANN_KEY, restriction, ConsentRevoke(id16("kept"), "withdrawn")) == Code.OK
    world.adopt("retired", Retire())
    assert world.code() == Code.E_POLICY


def room_for_consents() -> None:
    """Restrictions fill the room: a limited proxy's stop at half of it, and the patient's at its end."""
    family = upgraded(Family()).limit()
    parts = (ChartPart(compartments=(ALLERGY,) * 64, classes=(NOTES,) * 64),) * 16
    for sender, capacity, fitting in ((MOTHER, "proxy", 3), (ANN_KEY, "patient", 4)):
        ids = (id16(f"{capacity} {number}") for number in range(fitting + 1))
        made = (Restrict(one, ANN, capacity, 0, family.majority_ms, parts=parts) for one in ids)
        assert [family.submit(sender, one) for one in made] == [Code.OK] * fitting + [Code.E_QUOTA]


def calls_of_language_two() -> None:
    """Faults and invalid arguments, which a `Sandbox` refuses before they could be sent."""
    chain, line = Chain(rules=4), ("a", "A1")
    chain.deploy("queue", PROGRAM)
    for action, *arguments, outcome in (
        ("drop", "there is no such row"),
        ("put", True, [line], Code.OK),
        ("put", False, [line] * 16, Code.OK),
        ("put", False, [line] * 17, "a tuple is too long"),
        ("put", False, [], "there is no such item"),
        ("put", False, [("b", "B2")], "listed"),
        ("put", False, [line, ("free text", "A1")], Code.E_FORMAT),
        ("put", False, [("a", "Smith")], Code.E_FORMAT),
        ("put", False, [("a", "1980-04-23")], Code.E_FORMAT),
        ("drop", Code.OK),
    ):
        assert chain.call(BERG, "queue", action, *arguments) == outcome


def limits_of_language_two() -> None:
    """Programs at each limit are deployed. Those beyond it are proposed by `programs_on_chain.py`."""
    chain = Chain(rules=4)
    indexes = [f"i{n} = Index(rows, 'a')\n" for n in range(language_limits.INDEXES_MAX + 1)]
    tables = [f"t{n} = ForeignTable[int, Row]('at-0', 'rows')\n" for n in range(language_limits.FOREIGN_TABLES_MAX + 1)]
    pairs = (
        (ROW + "".join(indexes[:-1]), indexes[-1]),
        (ROW + "".join(tables[:-1]), tables[-1]),
        (WIDE + "i = Index(wide, 'a', 'b', 'c')\n", "j = Index(wide, 'b', 'c', 'd')\n"),
        (ROW + "i = Index(rows, 'a', 'b', 'c', 'd')\n", "j = Index(rows)\n"),
    )
    for number, (definitions, one_more) in enumerate(pairs):
        chain.deploy(f"at-{number}", definitions + ACTION)
        with pytest.raises(InvalidInput):
            translate(definitions + one_more + ACTION)
    for definition, statement in (*product(WRONG_DEFINITIONS, ["return"]), *product([INDEX], WRONG_STATEMENTS)):
        with pytest.raises(InvalidInput):
            translate(f"{WIDE}{definition}\n{ACTION.replace('return', statement)}")
    future = encode_tree(decode_tree(translate(ROW + ACTION))._replace(value=3))
    assert chain.submit(BERG, ContractPropose("future", Deploy("contract", future, 2**20))) == Code.E_FORMAT


SCENES = (
    upgrade_with_history,
    denying_consents,
    used_up_permission,
    ended_conditions,
    room_for_consents,
    calls_of_language_two,
    limits_of_language_two,
)
