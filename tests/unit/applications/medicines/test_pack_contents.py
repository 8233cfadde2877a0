"""A node lists what is inside a pack, page by page, and only for members."""

import pytest

from p2pledger.health.medicines import stock
from p2pledger.health.medicines.contracts import PackPut, UnitsEnd
from p2pledger.health.wire.medicine_api import GetPackContents, PackContentsReply
from p2pledger.node.client_port.server import Server
from p2pledger.primitives.errors import Code, Rejected
from tests.support.health.medicines import MAKER, Trade, short, units
from tests.support.ledger.ledger import key
from tests.unit.node.client_port.test_server_attacks import OTHERS, by, server

__all__ = ["server"]


@pytest.mark.parametrize("rows", [1, 5, 12, 100])
def test_the_pages_together_have_each_remaining_unit_once(rows: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stock, "SEARCH_ROWS_MAX", rows)
    trade = Trade()
    trade.does(MAKER, trade.commission("lot", "bundle", units(10, 11)), PackPut(short("bundle"), short("case")))
    trade.does(MAKER, UnitsEnd(units(0), "destroyed"))
    kinds: dict[stock.ContentKind, tuple[bytes, ...]] = {"units": units(*range(1, 10)), "packs": (short("bundle"),)}
    for kind, expected in kinds.items():
        found, after = stock.search_contents([short("case")], kind, trade.state)
        while after is not None:
            more, after = stock.search_contents([short("case")], kind, trade.state, after)
            found += more
        assert found == expected


async def test_only_members_may_ask(server: Server) -> None:
    request = GetPackContents(1, (short("case"),), "units")
    assert await server.handle(by(key("Berg")), request) == PackContentsReply(1, (), None)
    for asker in OTHERS:
        with pytest.raises(Rejected) as refused:
            await server.handle(by(asker), request)
        assert refused.value.code is Code.E_ROLE
