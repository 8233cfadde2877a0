"""Whatever the released protocol versions have left in a state can be migrated, packed and expired."""

from collections import Counter

import pytest
from msgspec.structs import replace

from p2pledger.chain.genesis import VerifiedGenesis, parse_genesis
from p2pledger.engine.lines.export import VerifiedLines
from p2pledger.engine.lines.store import LineStore
from p2pledger.execution import epoch_configs
from p2pledger.execution.execute import execute_block
from p2pledger.health import state_keys
from p2pledger.health.access import break_glass
from p2pledger.health.protocol_versions.three import RULES
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import NOTHING
from tests.releases.protocol_versions.replay import Chain, recorded, replay

pytestmark = pytest.mark.slow

LOGS = RULES.line_store_format
STEP_MS = 40 * 86_400_000


def migrated_lines(chain: Chain) -> dict[bytes, bytes]:
    state, founding = Overlay(NOTHING), VerifiedGenesis(parse_genesis(chain.genesis))
    header = [founding.header, *(header for _, header, _, _ in replay(chain, state))][-1]
    before = {key: line for prefix in LOGS.prefixes for key, line in state.scan(prefix)}
    unreviewed = {state_keys.access(one.access_id) for one in break_glass.pending(state)}
    state.apply({**epoch_configs.founding_writes(founding), **RULES.opening_writes(state)})
    moved: dict[bytes, bytes] = {}
    for _ in range(3 + len(before) // 64):
        header = replace(header, version=3, height=header.height + 1, time_ms=header.time_ms + STEP_MS)
        effects = execute_block(RULES, founding.chain, header, [], state)
        state.apply(effects.writes, effects.memory)
        moved |= effects.lines
    assert not RULES.is_migrating(state) and not any(map(state.get, before))
    assert dict(state.scan(state_keys.ACCESS)).keys() == unreviewed
    packs = VerifiedLines(LOGS, state, moved.get).packed()
    assert not packs.keys() & before.keys(), "no line had to stay loose"
    assert dict(VerifiedLines(LOGS, state, LineStore(LOGS, packs).get)) == before
    return before


@pytest.mark.extended("renewals")
@pytest.mark.parametrize("name", ["one", "two"])
def test_the_recorded_chains_keep_every_line_and_only_their_unreviewed_accesses(name: str) -> None:
    kinds = Counter(key[:1] for chain in recorded(name) for key in migrated_lines(chain))
    assert kinds.keys() == set(LOGS.prefixes)
