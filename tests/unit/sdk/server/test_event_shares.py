"""No application can keep the others from reading events."""

from collections import defaultdict
from types import SimpleNamespace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from p2pledger.sdk.events import EventStreams
from p2pledger.sdk.server.handlers import Handlers
from p2pledger.sdk.server.tokens import TokenFile
from tests.unit.sdk.server.test_app import client_of


class QuietStreams(EventStreams):
    async def _follow(self, stream):
        await trio.sleep_forever()


class AnyContract(Handlers):
    async def _contract(self, caller):
        return SimpleNamespace(name=caller.request.path_params["contract"])


@pytest.mark.parametrize("route", ["events?cursor=1:0&wait=30", "events/stream?cursor=1:0"])
async def test_applications_share_the_subscriptions_evenly(tmp_path, nursery, mock_clock, route):
    tokens, refusals = TokenFile(tmp_path / "api"), defaultdict(list)
    session = SimpleNamespace(streams=QuietStreams(nursery, None, None))

    async def read(application, secret, contract):
        response = await client.get(f"/v1/contracts/{contract}/{route}", headers={"Authorization": f"Bearer {secret}"})
        assert '"too-many"' in response.text and "has its share" in response.text
        refusals[application].append(response.status_code)

    async def follow(application, contracts):
        secret = tokens.create(application, ["*"], ["read"], 0)[1]
        for contract in contracts:
            readers.start_soon(read, application, secret, contract)
            await wait_all_tasks_blocked()
        mock_clock.jump(2)  # The streams begin their responses.
        await wait_all_tasks_blocked()
        return {name: len(statuses) for name, statuses in refusals.items()}

    async with client_of(AnyContract(session, trio.Event()), tokens) as client, trio.open_nursery() as readers:
        assert await follow("greedy", "abcdefgh") == {}
        assert await follow("greedy", "i") == {"greedy": 1}, "a second token gives it no more"
        assert await follow("second", "jklmn") == {"greedy": 5, "second": 1}
        assert await follow("joiner", "aj") == {"greedy": 5, "second": 1}, "it needs no subscription of its own"
        assert refusals["second"] == [429]
        readers.cancel_scope.cancel()
