"""A whole node in virtual time keeps a consortium's own contracts and applications through snapshots and recovery."""

import io
from contextlib import aclosing
from random import Random

import pytest
import trio
from msgspec.structs import astuple

from examples.application.counters import TOKENS, Move, key
from p2pledger.chain.continuation import NextGenesis
from p2pledger.chain.genesis import combine, parse_genesis
from p2pledger.cli.governance.genesis_options import read_any
from p2pledger.client import contracts
from p2pledger.client.feed import open_feed
from p2pledger.client.links import Node
from p2pledger.client.members import membership
from p2pledger.contracts.parser import translate
from p2pledger.execution.governance import CastVote
from p2pledger.health.deployed.changes import Deploy, Retire
from p2pledger.home.home import Home
from p2pledger.hospital.network_page import describe_proposals
from p2pledger.node.chain_recovery import new_chain
from p2pledger.node.chain_recovery.closing_statement import close
from p2pledger.node.genesis.ceremony import create_consortium
from p2pledger.node.maintenance import snapshot
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Declined, InvalidInput, Rejected
from p2pledger.sim.consortium import WALL_START_MS
from p2pledger.sim.whole import determinism
from p2pledger.sim.whole.memory_network import MemoryNetwork, MemoryTransport
from tests.simulation.homes import ENVIRON, Running

pytestmark = pytest.mark.slow

RECOVERED_MS = WALL_START_MS + 2 * limits.PUBLICITY_MS
COUNTERS = "examples.application.counters:Counters"
VISITS = """
class Visited(NamedTuple):
    times: int
visits = Table[Id, int]()
@action
def visit(call: Call, times: int) -> None:
    require(times > 0, "at least once")
    visits[call.caller] = visits.get(call.caller, 0) + times
    emit(Visited(visits[call.caller]))
"""


def created(folder, names, application=""):
    members = [(name, "hospital") for name in names]
    made = create_consortium(
        folder, members, name="Old", created_ms=WALL_START_MS - 1, rules=3, application=application
    )
    return loaded({one.name: one.home for one in made}, application)


def loaded(roots, application):
    for name, root in roots.items():
        peers = "".join(f'{other} = "{other}:7420"\n' for other in roots if other != name)
        ports = f'[p2p]\nlisten = "{name}:7420"\n[client]\nlisten = "{name}:7421"\n[p2p.peers]\n{peers}'
        (root / "config.toml").write_text(f'[node]\napplication = "{application}"\n{ports}')
    return [Home.load(root, ENVIRON) for root in roots.values()]


def live(homes, begins_ms, story):
    async def main():
        async with trio.open_nursery() as nursery:
            running = Running([], begins_ms, MemoryNetwork(Random(1), lambda *_: None), nursery)
            nursery.start_soon(running.network.deliver)
            for home in homes:
                await running.start(home)
            await trio.sleep(5)
            async with running.ledger(homes[-1].office().account) as ledger:
                await story(running, ledger)
            await trio.sleep(2)
            nursery.cancel_scope.cancel()

    determinism.run(1, main)


def recovered(homes, file, application=""):
    """Recover the first home's chain. The other homes join it as new members."""
    cards = list(map(new_chain.member_card, homes))
    prepared = new_chain.prepare(homes[0], [close(homes[0])], cards, "New", RECOVERED_MS)
    prepared.write_inheritance(file)
    roots, genesis = {home.card.name: home.layout.root for home in homes}, prepared.genesis
    for home in homes[1:]:
        home.layout.genesis.unlink()
    if application:
        with pytest.raises(InvalidInput, match="different application"):
            new_chain.sign(homes[0].layout.root, NextGenesis(*astuple(genesis)[:-1]), file, WALL_START_MS)
    file.with_name("unsigned").write_bytes(encode(genesis))
    assert read_any(file.with_name("unsigned")) == (genesis, False)
    signatures = [new_chain.sign(root, genesis, file, WALL_START_MS) for root in roots.values()]
    signed = parse_genesis(encode(combine(genesis, {one.account: one.signature for one in signatures})))
    for root in roots.values():
        new_chain.install(root, signed, file, RECOVERED_MS)
    return loaded(roots, application)


def test_a_contract_is_used_through_the_library_and_survives_a_snapshot_and_a_recovery(tmp_path):
    homes, patients = created(tmp_path / "net", ["North", "South"]), []
    north = homes[0]

    async def deploy_and_call(running, ledger):
        await contracts.propose(ledger, "visits", Deploy("contract", translate(VISITS), 1_000))
        await ledger.as_account(north.office().account).submit(CastVote(1, True))
        patients.append(await running.register(north, 1))
        async with running.ledger(patients[0].signing) as own:
            contract = await contracts.open_contract(own, "visits")
            await contract.call("visit", times=2)
            with pytest.raises(Declined, match="visits: at least once"):
                await contract.call("visit", 0)
            assert (await contract.row("visits", patients[0].did))[1] == 2
            with pytest.raises(Rejected, match="E_ROLE"):
                await contract.row("visits", north.card.organisation)
        with pytest.raises(InvalidInput, match="must keep the table visits"):
            await contracts.propose(ledger, "visits", Deploy("contract", translate(VISITS.replace("visits", "v")), 0))
        await contracts.propose(ledger, "visits", Retire())
        nodes, transport = [Node("North", 7421, north.node)], MemoryTransport(running.network, "feed")
        async with (
            open_feed(north.founding, nodes, north.office().account, ["contract"], transport=transport) as notices,
            aclosing(contracts.follow_events(ledger, "visits", notices)) as events,
        ):
            assert [(await anext(events))[1:] for _ in range(2)] == [
                ("contract-changed", {"version": 1, "status": "active"}),
                ("Visited", {"times": 2}),
            ]

    def goes_on(total, proposals):
        async def story(running, ledger):
            async with running.ledger(patients[0].signing) as own:
                contract = await contracts.open_contract(own, "visits")
                await contract.call("visit", 1)
                assert (await contract.row("visits", patients[0].did))[1] == total
            assert [one.change for one in describe_proposals(await membership(ledger))] == proposals

        return story

    live(homes, WALL_START_MS, deploy_and_call)
    snapshot.save(homes[1], saved := io.BytesIO())
    snapshot.install(north, io.BytesIO(saved.getvalue()))
    live(homes, WALL_START_MS + 100_000, goes_on(3, ["retire visits"]))
    live(recovered([north], tmp_path / "state"), RECOVERED_MS, goes_on(4, []))


def test_a_chain_with_its_own_application_is_recovered_with_a_new_member(tmp_path):
    def moves(total):
        async def story(running, ledger):
            await ledger.submit(Move(0, 1, 7))
            assert await ledger.current(key(1)) == b"%d" % (TOKENS + total)

        return story

    old, new = created(tmp_path / "old", ["North"], COUNTERS), created(tmp_path / "new", ["South"], COUNTERS)
    live(old, WALL_START_MS, moves(7))
    live(recovered([*old, *new], tmp_path / "state", COUNTERS), RECOVERED_MS, moves(14))
