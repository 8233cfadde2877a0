"""Write contracts.json: a program of language version 2, the state that its calls leave, and grants to readers.

Run `python -m tests.releases.vectors.generate_contracts`.
"""

import json
from pathlib import Path
from typing import Any

from p2pledger.contracts.checker import check
from p2pledger.contracts.parser import translate
from p2pledger.health.deployed import keys
from p2pledger.health.deployed.readers import ContractReadersSet, OneReader, ReaderGroup
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code
from tests.support.health.deployed_world import Chain
from tests.support.health.world import TAL
from tests.support.ledger.ledger import id16

PATH = Path(__file__).with_name("contracts.json")
SOURCE = """class Place(NamedTuple):
    group: str
    rank: int
    code: Code
class Line(NamedTuple):
    units: int = 1
class Entry(NamedTuple):
    sealed: Hash
    is_open: bool
    lines: tuple[Line, ...]
queue = OrderedTable[Place, Entry](per="group", public=True)
by_code = Index(queue, "is_open", "code")
@action
def put(call: Call, rank: int, code: Code, lines: tuple[Line, ...]) -> None:
    queue[Place("a", rank, code)] = Entry(sha256(call.caller, rank, code, True), True, lines + (Line(),))
@action
def take(call: Call) -> None:
    del queue[queue.first(2, "a")[0]]
"""
READER = """class Place(NamedTuple):
    group: str
    rank: int
    code: Code
class Entry(NamedTuple):
    sealed: Hash
theirs = ForeignTable[Place, Entry]("queue", "queue")
@action
def copy(call: Call, place: Place) -> None:
    for rank in (0, 1):
        if place._replace(rank=rank) in theirs:
            emit(theirs[place])
"""


def vectors() -> dict[str, Any]:
    chain = Chain(rules=4)
    chain.deploy("queue", SOURCE)
    for rank, code in ((-1, "A"), (0, "J1100"), (0, "J1"), (256, "99213")):
        assert chain.call(TAL, "queue", "put", rank, code, [[2]]) == Code.OK
    assert chain.call(TAL, "queue", "take") == Code.OK
    grants = [
        ContractReadersSet(OneReader(id16("doctor")), "queue", True),
        ContractReadersSet(ReaderGroup("service", "claims"), None, False),
    ]
    events = chain.events(TAL, *grants)
    programs = [translate(SOURCE), translate(READER)]
    state = [*chain.state.scan(keys.ROW), *chain.state.scan(keys.SIZE), *chain.state.scan(keys.READERS)]
    return {
        "programs": [program.hex() for program in programs],
        "steps": {name: action.steps for program in programs for name, action in check(program).actions.items()},
        "grants": [encode(grant).hex() for grant in grants],
        "events": [encode(event).hex() for event in events],
        "state": {key.hex(): value.hex() for key, value in state},
    }


if __name__ == "__main__":
    PATH.write_text(json.dumps(vectors(), indent=1) + "\n")
