"""Records chains of release 0.1.0.

    git worktree add /tmp/released 199cfdd
    python tests/releases/protocol_versions/record.py /tmp/released

The release's own tests of its contracts run in its own program, and every block that they make is kept. A chain counts
only if the program, left alone, comes to the same roots again: tests of attacks switch checks off. Of all chains those
are chosen that together take every way through the code that any of them takes, and go into `one.xz`.
"""

import lzma
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from types import FrameType
from typing import Any

import msgspec
import pytest

TARGET = Path(__file__).with_name("one.xz").resolve()
TESTS = ("tests/unit/health", "tests/unit/execution")
TRACED = ("p2pledger/health/", "p2pledger/execution/", "p2pledger/rules/", "p2pledger/contracts/")

Block = tuple[int, int, bytes, bytes]
"""Height, time, its one batch, root of its effects."""
Chain = tuple[bytes, list[Block]]
"""The signed genesis, and what follows it."""


class Recorder:
    """Looks over the shoulder of the release's tests: each `Ledger` of the health layer is a chain."""

    def __init__(self) -> None:
        self.chains: dict[int, Chain] = {}
        self._ledgers: list[Any] = []

    def install(self) -> None:
        """Into the module that all these tests share."""
        from p2pledger.health.application import HealthApplication
        from p2pledger.primitives.codec import encode
        from tests.unit.execution import ledger as shared

        execute, run = shared.execute_block, shared.Ledger.run
        latest: list[Block] = []

        def executes(application: Any, chain: Any, header: Any, batches: Any, state: Any) -> Any:
            effects = execute(application, chain, header, batches, state)
            latest[:] = [(header.height, header.time_ms, encode(batches[0][0]), effects.root)]
            return effects

        def runs(ledger: Any, *transactions: bytes) -> Any:
            effects = run(ledger, *transactions)
            if type(ledger.application) is HealthApplication:
                if id(ledger) not in self.chains:
                    self._ledgers.append(ledger)  # so that no other one gets its id
                    self.chains[id(ledger)] = (encode(ledger.founding.signed), [])
                self.chains[id(ledger)][1].append(latest[0])
            return effects

        shared.execute_block, shared.Ledger.run = executes, runs


def more() -> None:
    """What those tests ask of a function alone, or of another application: replay protection, evidence, the rest."""
    from msgspec.structs import replace
    from p2pledger.health.erasure_operations import HolderRegister
    from p2pledger.health.operations import OrganisationRegister, PolicyException
    from p2pledger.health.pruning_operations import Prune

    from p2pledger.primitives.codec import Record
    from p2pledger.primitives.limits import HOLDERS_MAX, PRUNE_DISTANCE_HEIGHTS
    from tests.unit.execution.test_evidence import NODE, PAIRS, proof

    if __name__ == "__main__":  # The paths in release 0.1.0.
        from tests.unit.execution.ledger import HOUR_MS, hash32, id16, key
        from tests.unit.health.world import BERG, DOCTOR, PATIENT, SEE, TAL, WALD, World, account
    else:
        from tests.support.health.world import BERG, DOCTOR, PATIENT, SEE, TAL, WALD, World, account
        from tests.support.ledger.ledger import HOUR_MS, hash32, id16, key

    class Unheard(Record, frozen=True, tag=126):
        """An operation of no rules."""

    world = World()
    consent = world.consent()
    world.run(*[world.signed(PATIENT, consent, nonce=nonce) for nonce in (900, 2**40, 7, 900)])
    for expires_ms in (world.now_ms - 1, world.now_ms + 25 * HOUR_MS):
        world.run(world.signed(PATIENT, consent, expires_ms=expires_ms))
    world.run(world.signed(key("stranger"), consent, nonce=2**40), world.signed(key("stranger"), Unheard()))
    world.run(world.signed(DOCTOR, Unheard()), world.signed(DOCTOR, consent, Unheard()))

    for pair in ((PAIRS[0][0], PAIRS[0][0]), *PAIRS):
        world.submit(NODE, proof(pair))
    world.submit(NODE, proof(PAIRS[0], key("nobody")))
    other = proof(PAIRS[0], key("validator of Tal"))
    world.submit(NODE, replace(other, second_signature=bytes(64)))
    world.submit(NODE, other, consent)
    world.submit(DOCTOR, other)

    label = PolicyException(labels=(id16("psychiatry"),), purposes=("TREAT",))
    world.grant(consent_id=id16("other"), months=(202612, 202601))
    world.grant(consent_id=id16("other"), base="deny", purposes=(), compartments=None, exceptions=(label,))
    world.submit(DOCTOR, world.request(basis=id16("other"), labels=(id16("genetics"),)))
    members = [TAL, SEE, WALD]
    for name in (f"House {number}" for number in range(HOLDERS_MAX + 1)):
        house = OrganisationRegister(id16(name), name, "hospital", account(name), hash32(name))
        members.append(key(name))
        world.submit(BERG, house, cosigners=members[-12:])
        world.submit(BERG, HolderRegister(id16("Berg"), id16(name), True))
    world.height = PRUNE_DISTANCE_HEIGHTS + 100
    world.submit(BERG, Prune(1, (20, 4), None), cosigners=members[-12:])


def state_root(chain: Chain) -> bytes:
    """That of the authenticated tree after the last block."""
    from p2pledger.state import tree
    from p2pledger.state.overlay import Overlay
    from p2pledger.state.view import NOTHING

    state = Overlay(NOTHING)
    assert all(replay(chain, state))
    return tree.update(lambda key: None, state.freeze())[0]


def replay(chain: Chain, state: Any) -> Iterator[bool]:
    """For each block, whether the program comes to its root; `state` is an empty overlay."""
    from msgspec.structs import replace

    from p2pledger.chain.batch import parse_batch
    from p2pledger.chain.genesis import VerifiedGenesis, parse_genesis
    from p2pledger.chain.transaction import parse
    from p2pledger.execution import validator_set
    from p2pledger.execution.execute import execute_block
    from p2pledger.health.application import HealthApplication

    founding, application = VerifiedGenesis(parse_genesis(chain[0])), HealthApplication()
    state.apply(validator_set.genesis_writes(application, founding))
    for height, time_ms, data, root in chain[1]:
        batch = parse_batch(data)
        header = replace(founding.header, height=height, time_ms=time_ms)
        bodies = [(batch, [parse(one) for one in batch.transactions])]
        effects = execute_block(application, founding.chain, header, bodies, state)
        state.apply(effects.writes, effects.memory)
        yield effects.root == root and not effects.alarms


def ways(work: Callable[[], object]) -> set[tuple[str, int, int]]:
    """The steps from line to line that the contracts take in this."""
    taken: set[tuple[str, int, int]] = set()

    def enter(frame: FrameType, event: str, _: object) -> Any:
        file = frame.f_code.co_filename
        if not any(part in file for part in TRACED):
            return None
        last = 0

        def step(frame: FrameType, event: str, _: object) -> Any:
            nonlocal last
            taken.add((file, last, -1 if event == "return" else frame.f_lineno))
            last = frame.f_lineno
            return step

        return step

    sys.settrace(enter)
    try:
        work()
    finally:
        sys.settrace(None)
    return taken


def choose(chains: list[Any], again: Callable[[Any], Iterable[bool]], kept: Sequence[Any] = ()) -> list[Any]:
    """Few bytes that take every way which `kept` do not: always the chain that brings most new ones for its size.

    `again` replays a chain, and says for each block whether it comes to its root.
    """
    found = []
    for chain in chains:
        outcome: list[bool] = []
        taken = ways(lambda chain=chain, outcome=outcome: outcome.extend(again(chain)))
        if all(outcome):
            found.append((chain, taken, sum(len(block[2]) for block in chain[1])))
    print(f"{len(found)} of {len(chains)} chains come to the same roots again")
    chosen, covered = [], ways(lambda: [list(again(chain)) for chain in kept])
    while True:
        chain, taken, _ = max(found, key=lambda one: len(one[1] - covered) / one[2])
        if taken <= covered:
            return chosen
        chosen.append(chain)
        covered |= taken


def write(target: Path, chains: Sequence[Any]) -> None:
    """These chains, each with the root of its state, as `replay.py` reads them."""
    target.write_bytes(lzma.compress(msgspec.msgpack.encode(chains), preset=9 | lzma.PRESET_EXTREME))
    print(f"{len(chains)} chains with {sum(len(chain[1]) for chain in chains)} blocks, {target.stat().st_size} bytes")


def main(checkout: str) -> None:
    sys.path.insert(0, checkout)
    recorder = Recorder()
    recorder.install()
    pytest.main(["-q", "-p", "no:cacheprovider", "--rootdir", checkout, *(f"{checkout}/{path}" for path in TESTS)])
    more()

    from p2pledger.state.overlay import Overlay
    from p2pledger.state.view import NOTHING

    chosen = choose(list(recorder.chains.values()), lambda chain: replay(chain, Overlay(NOTHING)))
    write(TARGET, [(*chain, state_root(chain)) for chain in chosen])


if __name__ == "__main__":
    main(sys.argv[1])
