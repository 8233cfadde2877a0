"""Under a light, steady load the validators take turns at flushing."""

import pytest

from bench.simulation.cluster import VirtualNode
from bench.simulation.overload import Overload, OverloadedChain
from p2pledger.engine.events import Flush

pytestmark = pytest.mark.slow


def test_each_validator_has_its_own_delay_but_none_when_the_chain_comes_to_rest(monkeypatch) -> None:
    chain, perform = OverloadedChain(Overload(transaction_ms=0.1), 1), VirtualNode._perform_one
    delays: dict[int, list[int]] = {}

    def watch(node, engine, effect):
        if isinstance(effect, Flush):
            delays.setdefault(effect.flush.height, []).append(effect.delay_ms)
        return perform(node, engine, effect)

    monkeypatch.setattr(VirtualNode, "_perform_one", watch)
    chain.load.send_when_due([number / 490 for number in range(800)])
    chain.run(4_000)
    assert sorted(delays[100]) == [100, 200, 300, 400]
    assert delays[max(delays)] == [0] * 4
