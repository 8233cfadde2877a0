"""The gateway gets its answer from whichever of a custodian's vault services works (F-72)."""

from dataclasses import dataclass, field
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from p2pledger.gateway.sources.failover import NEXT_SERVICE_S, FailoverLinks
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.primitives.ids import ChainId, NodeId
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.records.wire.custodian_wire import FindIdentifier, IdentifierReply
from p2pledger.records.wire.links import VaultConnectionPool
from tests.support.ledger.ledger import id16, key

FIRST, SECOND = (VaultAddress("City", "host", port, NodeId(bytes(32))) for port in (1, 2))
HUNG = float("inf")


@dataclass
class Services:
    """Two services, each of which answers with its port after a delay, or raises an error."""

    links: FailoverLinks
    behaviour: dict[VaultAddress, float | Exception] = field(default_factory=lambda: {FIRST: 0.0, SECOND: 0.0})
    asked: list[int] = field(default_factory=list)

    async def answer(self, address: VaultAddress, *_: Any) -> IdentifierReply:
        self.asked.append(address.port)
        behaviour = self.behaviour[address]
        if isinstance(behaviour, Exception):
            raise behaviour
        await trio.sleep(behaviour)
        return IdentifierReply(str(address.port))

    async def ask(self) -> str | None:
        return (await self.links.ask(FIRST, FindIdentifier("urn:mrn", id16("ann")), IdentifierReply)).value


@pytest.fixture
async def services(nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch) -> Services:
    made = Services(FailoverLinks(nursery, ChainId(bytes(32)), key("gateway")))
    made.links.add_services(FIRST, [SECOND])
    monkeypatch.setattr(VaultConnectionPool, "ask", staticmethod(made.answer))
    return made


@pytest.mark.parametrize("failure", [Unavailable("refused"), HUNG])
async def test_either_service_may_fail_and_is_then_not_waited_for(
    services: Services, failure: Any, autojump_clock: MockClock
) -> None:
    assert await services.ask() == "1"
    services.behaviour[FIRST] = failure
    assert [await services.ask(), await services.ask()] == ["2", "2"]
    services.behaviour = {FIRST: 0.0, SECOND: failure}
    assert [await services.ask(), await services.ask()] == ["1", "1"]
    assert services.asked == [1, 1, 2, 2, 2, 1, 1]


async def test_a_slow_answer_still_counts(services: Services, autojump_clock: MockClock) -> None:
    services.behaviour = {FIRST: 5 * NEXT_SERVICE_S, SECOND: Unavailable("refused")}
    assert await services.ask() == "1"


async def test_a_refusal_is_final(services: Services, autojump_clock: MockClock) -> None:
    services.behaviour[FIRST] = Rejected(Code.E_ROLE, "not on the staff list")
    with pytest.raises(Rejected):
        await services.ask()
    assert services.asked == [1]


async def test_the_error_names_every_failure(services: Services, autojump_clock: MockClock) -> None:
    services.behaviour = {FIRST: Unavailable("refused"), SECOND: Unavailable("disk full")}
    with pytest.raises(Unavailable, match="refused; disk full"):
        await services.ask()
