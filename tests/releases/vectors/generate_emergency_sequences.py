"""Write emergency_sequences.json: the first opening in a machine's own sequence, and the state value that it leaves.

Run `python -m tests.releases.vectors.generate_emergency_sequences`.
"""

import json
from pathlib import Path

from p2pledger.health import state_keys
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code
from tests.support.health.world import TAL, World
from tests.unit.health.access.test_emergency_sequences import NORTH, in_sequence

PATH = Path(__file__).with_name("emergency_sequences.json")


def vectors() -> dict[str, str]:
    world = World(rules=4)
    operation = in_sequence(world, NORTH)
    assert world.submit(TAL, operation) == Code.OK
    key = state_keys.sequence_head(operation.opening.organisation, NORTH)
    return {
        "chain": world.chain.hex(),
        "sequence": NORTH.hex(),
        "start": operation.opening.previous.hex(),
        "operation": encode(operation).hex(),
        "state_key": key.hex(),
        "state_value": world.state.get(key).hex(),
    }


if __name__ == "__main__":
    PATH.write_text(json.dumps(vectors(), indent=1) + "\n")
