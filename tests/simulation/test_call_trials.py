"""On whole nodes, a contract's ordinary refusals lock nobody out, and a listing by an impossible word is an error."""

import json
from collections import Counter
from contextlib import AsyncExitStack, closing
from itertools import count
from types import SimpleNamespace
from typing import get_args

import pytest
import trio

from p2pledger.chain.genesis import OrganisationKind
from p2pledger.client import contracts
from p2pledger.contracts.parser import translate
from p2pledger.contracts.testing import Sandbox
from p2pledger.contracts.words import CHAIN_WORDS
from p2pledger.execution.governance import CastVote
from p2pledger.health import state_keys
from p2pledger.health.access.quotas import Refusals
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.deployed.changes import Deploy
from p2pledger.health.vocabulary import IdentityKind, Role
from p2pledger.health.wire.contract_api import TrialReply, TryCall
from p2pledger.node.client_port.call_trials import CallTrialHandler
from p2pledger.node.client_port.ledger_server import LedgerServer
from p2pledger.node.client_port.server import Server
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import Code, Declined, InvalidInput, Rejected
from p2pledger.sdk.calls import Calls
from p2pledger.sdk.journal import CallJournal
from p2pledger.sdk.server.problems import problem_of
from p2pledger.sdk.server.replies import refusal_problem
from p2pledger.sim.consortium import WALL_START_MS
from tests.simulation.test_contract_reading import founded, joined
from tests.simulation.test_own_code import live

pytestmark = pytest.mark.slow

BEDS = """free = Table[str, int]()
@action
def release(call: Call) -> None:
    free["ward"] = free.get("ward", 0) + 1
@action
def book(call: Call) -> None:
    require(free.get("ward", 0) > 0, "no free bed")
    free["ward"] = free["ward"] - 1
"""


class Caller:
    def __init__(self, beds, journal):
        self.beds, self.ledger, self.calls, self._ids = beds, beds.ledger, Calls(beds.ledger, journal), count()

    async def call(self, action, call_id=None):
        call_id = call_id or str(next(self._ids))
        await self.calls.prepare(call_id, self.beds, lambda one: one.operation(action))
        return await self.calls.decide(call_id)

    async def rush(self, calls):
        states = Counter()

        async def book():
            states.update([(await self.call("book")).state])

        async with trio.open_nursery() as nursery:
            for _ in range(calls):
                nursery.start_soon(book)
        return states

    async def fail_without_trials(self, calls):
        await self.ledger.submit_all([[self.beds.operation("book")]] * calls)


def with_caller(folder, story, kind="service", members=1, connections=1):
    homes = founded(folder, ["North", "South", "East", "West"][:members])

    async def main(running, ledger):
        await contracts.propose(ledger, "beds", Deploy("contract", translate(BEDS), 2**20))
        for home in homes[:-1]:
            await ledger.as_account(home.office().account).submit(CastVote(1, True))
        person = await joined(running, homes[0], 1, kind)
        async with AsyncExitStack() as stack:
            callers = []
            for _ in range(connections):
                own = await stack.enter_async_context(running.ledger(person.signing))
                journal = stack.enter_context(closing(CallJournal(None, [own.founding.chain])))
                callers.append(Caller(await contracts.open_contract(own, "beds"), journal))
            await story(*callers)

    live(homes, WALL_START_MS, main)


def test_a_shortage_leaves_a_quarter_of_the_limit_and_every_freed_bed_is_booked(tmp_path):
    async def story(caller):
        assert await caller.rush(250) == {"refused": 250}
        for _ in range(12):
            await caller.beds.call("release")
            assert await caller.rush(20) == {"committed": 1, "refused": 19}
        stored = await caller.ledger.current(state_keys.refusals(caller.ledger.account))
        assert 100 <= decode(Refusals, stored, 32).count <= 150
        with pytest.raises(Declined, match="no free bed"):
            await caller.beds.call("book")

        await caller.call("book", "order")
        await caller.call("release")
        again = await caller.call("book", "order")
        reply = refusal_problem("order", "beds", again, SimpleNamespace(permissions=())).response()
        assert (reply.status_code, json.loads(reply.body)["reason"], again.transaction) == (409, "no free bed", None)

    with_caller(tmp_path, story)


@pytest.mark.parametrize("has_called_alone", [False, True])
def test_connections_that_share_a_key_do_not_reach_its_limit_together(tmp_path, has_called_alone):
    """A connection that has called alone was last told that it may use the key's whole allowance."""

    async def story(*callers):
        states = Counter()
        for caller in callers if has_called_alone else ():
            await caller.call("book")
            await trio.sleep(11)

        async def rush(caller):
            states.update(await caller.rush(60))

        async with trio.open_nursery() as nursery:
            for caller in callers:
                nursery.start_soon(rush, caller)
        assert states == {"refused": 60 * len(callers)}
        assert (await callers[0].call("release")).state == "committed"

    with_caller(tmp_path, story, members=4, connections=8)


def test_the_limit_still_holds_and_a_call_beyond_it_is_not_signed(tmp_path):
    async def story(caller):
        await caller.fail_without_trials(200)
        with pytest.raises(Rejected, match=r"E_QUOTA.*not sent; try again in \d+ s") as caught:
            await caller.call("release", "late")
        assert (problem_of(caught.value).status, (await caller.calls.lookup("late")).state) == (429, "unsent")

    with_caller(tmp_path, story)


@pytest.mark.parametrize(("kind", "is_tried"), [("practitioner", True), ("patient", False)])
def test_only_staff_get_trials_and_only_after_half_of_their_refusals(tmp_path, kind, is_tried):
    async def story(caller):
        for refusals, expected in (99, False), (1, is_tried):
            await caller.fail_without_trials(refusals)
            reply = await caller.ledger.ask_unverified(TryCall(0, caller.beds.operation("book"), 0), TrialReply)
            assert bool(reply.code) == expected

    with_caller(tmp_path, story, kind)


def test_one_node_cannot_refuse_a_good_call(tmp_path, monkeypatch):
    codes = [Code.OK, Code.E_CONTRACT]

    async def answer(self, session, request):
        return TrialReply(request.id, codes.pop(), 1)

    async def story(caller):
        assert ((await caller.call("release")).state, codes) == ("committed", [])

    monkeypatch.setattr(CallTrialHandler, "answer", answer)
    with_caller(tmp_path, story, members=4)


def test_a_node_that_hides_the_count_is_asked_for_no_trial(tmp_path, monkeypatch):
    async def story(caller):
        assert await caller.rush(3) == {"refused": 3}

    monkeypatch.setattr(Server, "_current", LedgerServer._current)
    monkeypatch.setattr(CallTrialHandler, "answer", lambda *_: pytest.fail("release 0.4.0 would end the session"))
    with_caller(tmp_path, story)


def test_a_listing_takes_the_words_of_all_versions_and_of_the_chain_and_no_others(tmp_path):
    async def story(running, ledger):
        sandbox = Sandbox(BEDS)
        for source in BEDS, BEDS.replace('"ward"', '"unit"'):
            await contracts.propose(ledger, "beds", Deploy("contract", translate(source), 2**20))
            sandbox.upgrade(source)
            beds = await contracts.open_contract(ledger, "beds")
            for word in "ward", "insurer":
                assert [*(await beds.page("free", word)).rows] == sandbox.rows("free", word) == []
            for word in "Ward", "book", "no free bed", "":
                with pytest.raises(InvalidInput, match=r"cannot be .* source are: (ward|unit)$"):
                    await beds.page("free", word)
                with pytest.raises(InvalidInput, match="cannot be"):
                    sandbox.rows("free", word)

    live(founded(tmp_path, ["North"]), WALL_START_MS, story)
    assert {word for kind in (OrganisationKind, IdentityKind, Role, Purpose) for word in get_args(kind)} == CHAIN_WORDS
