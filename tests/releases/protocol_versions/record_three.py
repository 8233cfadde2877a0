"""Record chains of protocol version 3 into `three.xz`, and put its digest into `test_recordings.py`:

    python -m tests.releases.protocol_versions.record_three

As in `record_two.py`, the contracts' tests run with every chain starting at this version. A test that expects an older
version's behaviour fails, and its chain is used all the same. Only release 0.3.0 may record, because a later recording
would hide a changed result. `record_four.py` takes the same steps.
"""

import hashlib
import re
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from p2pledger import __version__
from p2pledger.execution import epoch_configs
from p2pledger.execution.governance import CastVote, Propose, ProposeParameters, Ready
from p2pledger.execution.proposals import RulesChange
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code
from tests.releases.protocol_versions import record
from tests.releases.protocol_versions.record_two import WITHOUT_CHAINS, Recorder, again, finished
from tests.releases.protocol_versions.replay import RULES, Chain
from tests.support.ledger.ledger import key

TARGET = Path(__file__).with_name("three.xz")
WHOLE = (
    "test_access.py",
    "test_addresses.py",
    "test_blocks.py",
    "test_deployed.py",
    "test_desk_recovery.py",
    "test_enrolment.py",
    "test_expiry.py",
    "test_leases.py",
    "test_organisation_proposals.py",
    "test_policies.py",
)
"""All chains of these tests are kept, because two cases on either side of a limit can take the same path."""
CHAIN_BYTES_MAX = 256 * 1024
"""Longer chains repeat themselves, and would make every replay slow."""


def adopt(world: Any, number: int, proposal: Propose | ProposeParameters) -> None:
    """Let three of a `World`'s members adopt the proposal that gets this number, and begin its epoch."""
    from tests.support.health.world import BERG, SEE, TAL
    from tests.support.ledger.members import Members

    assert world.submit(BERG, proposal) == Code.OK
    assert {world.submit(voter, CastVote(number, True)) for voter in (TAL, SEE)} == {Code.OK}
    world.now_ms += limits.PROPOSAL_NOTICE_MS
    assert {world.submit(key(f"node of {name}"), Ready(number)) for name in ("Berg", "Tal", "See")} == {Code.OK}
    world.present, world.adopted = epoch_configs.present(world.height, world.state), epoch_configs.adopted(world.state)
    world.application = RULES[world.adopted.rules]
    Members.enter(world)


def upgrade(rules: int) -> None:
    """Vote a chain with accesses up to this version, deepen its state tree, and let the accesses expire."""
    from tests.support.health.world import World

    world = World(rules=rules - 1)
    assert world.grant() == world.ask("old") == Code.OK
    present = world.founding.parameters.extended
    deeper = ProposeParameters(replace(present, tree_depth=present.tree_depth + 1, tree_step=100_000))
    for number, proposal in enumerate((Propose(RulesChange(rules)), deeper), start=1):
        adopt(world, number, proposal)
        for round_ in range(6):
            world.ask(f"access {number} {round_}")
            world.now_ms += limits.ACCESS_KEPT_MS
        assert not world.application.is_migrating(world.state)


def play_scenes(recorder: Recorder, rules: int) -> None:
    """Record the upgrade to this version, and the scenes of earlier versions under it. Their chains are all kept."""
    from tests.releases.protocol_versions import scenes  # After `install`, like the tests.

    recorder.first_rules = rules - 1
    upgrade(rules)
    assert all(all(again(chain)) for chain in recorder.chains.values()), "the upgrade does not replay"
    recorder.first_rules = rules
    for scene in (record.more, scenes.trade, scenes.trade_keys, scenes.seats, scenes.erased_versions):
        scene()
    recorder.whole += recorder.chains.values()


def run_tests(markers: str, paths: Sequence[str], plugins: Sequence[object] = ()) -> None:
    """Run the tests that these markers select, for the sake of their chains. Failures do not matter."""
    options = ["-q", "--tb=no", "-p", "no:cacheprovider", "--timeout=0", "-m", markers]
    pytest.main([*options, *(f"--ignore={path}" for path in WITHOUT_CHAINS), *paths], list(plugins))


def size_of(chain: Chain) -> int:
    """Return the bytes of a chain's batches."""
    return sum(len(block.batch) for block in chain.blocks)


def save(target: Path, chains: Iterable[Chain], whole: Sequence[Chain]) -> None:
    """Write the chains of `whole` and those that take other paths, and put the digest into `test_recordings.py`."""
    chains = [one for one in chains if size_of(one)]
    kept = [chain for chain in chains if chain in whole and all(again(chain))]
    kept += record.choose([chain for chain in chains if chain not in kept], again, kept)
    record.write(target, list(map(finished, kept)))
    digests, digest = target.with_name("test_recordings.py"), hashlib.sha256(target.read_bytes()).hexdigest()
    digests.write_text(re.sub(rf'(?<="{target.name}": ")\w+', digest, digests.read_text()))


def main() -> None:
    if not __version__.startswith("0.3.0"):
        sys.exit("protocol version 3 is closed; its recording can be made only in a checkout of release 0.3.0")
    recorder = Recorder(first_rules=3, whole_tests=WHOLE)
    recorder.install()
    play_scenes(recorder, 3)
    run_tests("not (hypothesis or slow or extended or long)", record.TESTS)
    save(TARGET, (one for one in recorder.chains.values() if size_of(one) <= CHAIN_BYTES_MAX), recorder.whole)


if __name__ == "__main__":
    main()
