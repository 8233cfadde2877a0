"""Record chains of protocol version 3 into `three.xz`, and put its digest into `test_recordings.py`:

    python -m tests.rules.record_three

As in `record_two.py`, the contracts' tests run with every chain starting at this version. A test that expects an older
version's behaviour fails, and its chain is used all the same. Only release 0.3.0 may record, because a later recording
would hide a changed result.
"""

import hashlib
import re
import sys
from pathlib import Path

import pytest
from msgspec.structs import replace

from p2pledger import __version__
from p2pledger.execution import epoch_configs
from p2pledger.execution.governance import CastVote, Propose, ProposeParameters, Ready
from p2pledger.execution.proposals import RulesChange
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code
from p2pledger.rules import three
from tests.rules import record
from tests.rules.record_two import WITHOUT_CHAINS, Recorder, again, finished
from tests.unit.execution.ledger import key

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


def upgrade() -> None:
    """Vote a chain with accesses from version 2 to 3, deepen its state tree, and let the accesses expire."""
    from tests.unit.execution.members import Members
    from tests.unit.health.world import BERG, SEE, TAL, World

    world = World(rules=2)

    def adopt(number: int, proposal: Propose | ProposeParameters) -> None:
        assert world.submit(BERG, proposal) == Code.OK
        assert {world.submit(voter, CastVote(number, True)) for voter in (TAL, SEE)} == {Code.OK}
        world.now_ms += limits.PROPOSAL_NOTICE_MS
        assert {world.submit(key(f"node of {name}"), Ready(number)) for name in ("Berg", "Tal", "See")} == {Code.OK}
        world.present, world.adopted = (
            epoch_configs.present(world.height, world.state),
            epoch_configs.adopted(world.state),
        )
        world.application = three.RULES
        Members.enter(world)
        for round_ in range(6):
            world.ask(f"access {number} {round_}")
            world.now_ms += limits.ACCESS_KEPT_MS
        assert not three.RULES.is_migrating(world.state)

    assert world.grant() == world.ask("old") == Code.OK
    adopt(1, Propose(RulesChange(3)))
    present = world.founding.parameters.extended
    adopt(2, ProposeParameters(replace(present, tree_depth=present.tree_depth + 1, tree_step=100_000)))


def main() -> None:
    if not __version__.startswith("0.3.0"):
        sys.exit("protocol version 3 is closed; its recording can be made only in a checkout of release 0.3.0")
    recorder = Recorder(first_rules=3, whole_tests=WHOLE)
    recorder.install()
    from tests.rules import scenes  # After `install`, like the tests.

    recorder.first_rules = 2
    upgrade()
    assert all(all(again(chain)) for chain in recorder.chains.values()), "the upgrade does not replay"
    recorder.first_rules = 3
    for scene in (record.more, scenes.trade, scenes.trade_keys, scenes.seats, scenes.erased_versions):
        scene()
    recorder.whole += recorder.chains.values()
    ignored = [f"--ignore={path}" for path in WITHOUT_CHAINS]
    chosen = "not (hypothesis or slow or extended or long)"
    pytest.main(["-q", "--tb=no", "-p", "no:cacheprovider", "--timeout=0", "-m", chosen, *ignored, *record.TESTS])
    chains = [
        one for one in recorder.chains.values() if 0 < sum(len(block.batch) for block in one.blocks) <= CHAIN_BYTES_MAX
    ]
    kept = [chain for chain in chains if chain in recorder.whole and all(again(chain))]
    kept += record.choose([chain for chain in chains if chain not in kept], again, kept)
    record.write(TARGET, list(map(finished, kept)))
    digests, digest = TARGET.with_name("test_recordings.py"), hashlib.sha256(TARGET.read_bytes()).hexdigest()
    digests.write_text(re.sub(r'(?<="three.xz": ")\w+', digest, digests.read_text()))


if __name__ == "__main__":
    main()
