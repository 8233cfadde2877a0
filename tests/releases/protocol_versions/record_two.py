"""Record chains of protocol version 2. `two.xz` is what this script wrote in release 0.2.0:

    git worktree add ../released 16bba46
    cd ../released && python -m tests.rules.record_two

Version 2 is closed, so `test_recordings.py` rejects any other `two.xz`. Later versions use its recorder.

The contracts' tests run as in `record.py`, but each of their chains starts with version 2. A test that expects the
behaviour of version 1 fails, and its chain is used all the same. A chain is kept if it takes a path through the code
that no other chain takes. Nothing is written if a recorded root has changed.
"""

import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from p2pledger.chain.epoch_config import EpochStart, NextEpochConfig
from p2pledger.primitives.codec import encode
from p2pledger.primitives.ids import Height
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import NOTHING
from tests.releases.protocol_versions import record
from tests.releases.protocol_versions.replay import RULES, Block, Chain, reached, recorded, replay, state_root
from tests.support.ledger import ledger as shared

TARGET = Path(__file__).with_name("two.xz")
WITHOUT_CHAINS = ("tests/unit/health/consent/test_evaluator.py", "tests/unit/execution/test_hash_seeds.py")
"""They take long, and leave nothing to record."""
WHOLE = (
    "test_following_seats.py",
    "test_governance.py",
    "test_medicines.py",
    "test_table_use.py",
    "test_trade_keys.py",
    "test_trials.py",
    "test_versions.py",
    "test_vitals.py",
    "test_whole_records.py",
)
"""The first recording takes all chains of these: two cases on either side of a limit can take the same ways."""


class Recorder:
    """Makes each `Ledger` of the health layer begin with `first_rules` at least, and keeps its blocks."""

    def __init__(self, first_rules: int = 2, whole_tests: tuple[str, ...] = WHOLE) -> None:
        self.chains: dict[shared.Ledger, Chain] = {}
        self.whole: list[Chain] = []
        self.first_rules = first_rules
        self._whole_tests = whole_tests
        self._latest: Block | None = None

    def install(self) -> None:
        """Before the tests are imported, because they take these functions by name."""
        found, begin, execute = shared.founding_of, shared.Ledger.__init__, shared.execute_block

        def founds(names: Any, parameters: Any = None, rules: int = 1, kinds: Any = None) -> Any:
            return found(names, parameters, max(rules, self.first_rules), kinds)

        def begins(ledger: shared.Ledger, application: Any, founding: Any) -> None:
            if application in RULES.values():
                application = RULES[founding.genesis.version]
                self.begin(ledger, Chain(encode(founding.signed), [], b""))
            begin(ledger, application, founding)

        def executes(application: Any, chain: Any, header: Any, batches: Any, state: Any, opening: Any = None) -> Any:
            effects = execute(application, chain, header, batches, state, opening)
            batch = encode(batches[0][0]) if batches else b""
            self._latest = Block(header.height, header.time_ms, batch, effects.root, opening and _encoded(opening))
            return effects

        shared.founding_of, shared.Ledger.__init__, shared.execute_block = founds, begins, executes
        shared.Ledger.run = self._keeping(shared.Ledger.run)

        from tests.support.ledger import members

        members.execute_block, members.Members.enter = executes, self._keeping(members.Members.enter)

    def begin(self, ledger: shared.Ledger, chain: Chain) -> None:
        """Add a ledger's further blocks to this chain."""
        self.chains[ledger] = chain
        if os.environ.get("PYTEST_CURRENT_TEST", "").split("::")[0].endswith(self._whole_tests):
            self.whole.append(chain)

    def _keeping(self, commit: Callable[..., Any]) -> Callable[..., Any]:
        def commits(ledger: shared.Ledger, *transactions: bytes) -> Any:
            result = commit(ledger, *transactions)
            if ledger in self.chains:
                self.chains[ledger].blocks.append(self._latest)
            return result

        return commits


def _encoded(opening: EpochStart) -> tuple[bytes, bytes]:
    charter = opening.charter
    first = Height(charter.boundary.height + 1)
    adopted = NextEpochConfig(charter.rules, charter.epoch, first, charter.validators.members, charter.parameters)
    return encode(adopted), encode(charter.boundary)


def again(chain: Chain) -> Iterator[bool]:
    """For each block, whether the program, left alone, comes to its root."""
    for block, _, _, effects in replay(chain, Overlay(NOTHING)):
        yield effects.root == block.root and not effects.alarms


def finished(chain: Chain) -> Chain:
    """With the root of its state."""
    state = Overlay(NOTHING)
    list(replay(chain, state))
    return chain._replace(state_root=state_root(state))


def more(recorder: Recorder) -> None:
    """What the tests leave out, or reach only by writing into the state."""
    from tests.releases.protocol_versions import scenes

    record.more()
    before = len(recorder.chains)
    scenes.trade()
    scenes.trade_keys()
    scenes.seats()
    scenes.erased_versions()
    recorder.first_rules = 1
    scenes.adoption()
    recorder.whole += list(recorder.chains.values())[before:]


def save(recorder: Recorder) -> None:
    """Add to the file, where its own chains come first."""
    kept = recorded("two") if TARGET.exists() else [finished(chain) for chain in recorder.whole if all(again(chain))]
    chosen = record.choose([chain for chain in recorder.chains.values() if chain.blocks], again, kept)
    record.write(TARGET, [*(chain for chain in kept if chain.blocks), *map(finished, chosen)])


def main() -> None:
    if TARGET.exists():
        reached("two", 2)  # fails at the first root that differs
    recorder = Recorder()
    recorder.install()
    ignored = [f"--ignore={path}" for path in WITHOUT_CHAINS]
    pytest.main(["-q", "--tb=no", "-p", "no:cacheprovider", "-m", "not hypothesis", *ignored, *record.TESTS])
    more(recorder)
    save(recorder)


if __name__ == "__main__":
    main()
