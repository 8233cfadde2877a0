"""What can be proven while the chain stands, in virtual time."""

from pathlib import Path

import pytest
import trio

from p2pledger.client.verify import proven_state
from p2pledger.execution.keys import caught
from p2pledger.health.wire.api import GetState, StateReply
from p2pledger.network.clients import Session
from tests.simulation.ward import NAMED_S, Ward, running

pytestmark = pytest.mark.slow


def test_state_is_proven_where_the_quorum_is_lost_just_after_a_checkpoint(tmp_path: Path) -> None:
    """No header lists the newest checkpoint's root then, and none will; the one before serves."""
    ward = Ward(tmp_path, checkpoint_interval=2)

    async def story() -> None:
        await ward.is_well()
        node, member = running(ward.machines[0]), ward.machines[0].home.card
        executor = node.engine.executor
        while executor.durable <= executor.last.executed_height:
            await trio.sleep(0.001)
        ward.loses(*ward.machines[2:])
        await trio.sleep(NAMED_S)
        assert executor.durable > executor.last.executed_height, "the chain stands just there"
        key = caught(member.validator)
        session = Session(member.account, "organisation", "127.0.0.1")
        reply = await node.server.handle(session, GetState(0, key))
        assert isinstance(reply, StateReply)
        height, value = proven_state(node.engine.founding, key, reply)
        assert 0 < height < executor.durable and value is None

    ward.lives(story)
