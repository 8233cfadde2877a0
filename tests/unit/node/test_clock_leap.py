"""The members' clocks were a day ahead and are right again: block time is beyond every clock, and clients go on."""

from pathlib import Path

import trio

from p2pledger.client.ledger import Receipt, open_ledger
from p2pledger.client.links import Node
from p2pledger.engine.events import Now
from p2pledger.health.identity.credentials import CredentialIssue
from p2pledger.home.home import Home
from p2pledger.node.environment import NodeEnvironment, machine_time
from p2pledger.node.genesis.ceremony import create_consortium
from p2pledger.node.home.stores import opened_stores
from p2pledger.node.node import MemberNode
from p2pledger.wallet.keyring import Wallet

DAY_MS = 86_400_000


async def test_clients_go_on_after_a_leap_of_a_day(tmp_path: Path) -> None:
    """P3: whoever was connected before the leap and whoever comes after it; their own clocks were always right."""
    (created,) = create_consortium(
        tmp_path,
        [("Hospital", "hospital")],
        name="Alone",
        created_ms=machine_time().wall_ms,
        base_port=0,
        parameters={"heartbeat_ms": "100"},
    )
    home = Home.load(created.home, {})
    account, nurse = home.office().account, Wallet(bytes(32)).at(home.card.organisation)
    issue = CredentialIssue(nurse.did, "nurse", bytes(32), valid_from_ms=0, valid_to_ms=1)
    ahead_ms = 0

    def now() -> Now:
        moment = machine_time()
        return Now(moment.monotonic_ms, moment.wall_ms + ahead_ms)

    with opened_stores(home) as stores:
        member = MemberNode(home, stores, NodeEnvironment(now))
        async with trio.open_nursery() as nursery:
            await nursery.start(member.take_part)
            nodes = [Node("127.0.0.1", member.ports["client"], home.node)]
            async with (
                open_ledger(home.founding, nodes, account) as early,
                open_ledger(home.founding, nodes, nurse.signing) as other,
            ):
                await other.submit(nurse.registration("practitioner", bytes(32)), cosigners=[account])
                await early.submit(issue)
                ahead_ms = DAY_MS
                while member.engine.executor.last.time_ms < machine_time().wall_ms + DAY_MS // 2:
                    await member.receipts.next_block()
                ahead_ms = 0
                await early.submit(issue)
                outcomes = await other.submit_all([[issue], [issue]], prove=True)
                assert [isinstance(outcome, Receipt) for outcome in outcomes] == [True, True], "refused by the chain"
            async with open_ledger(home.founding, nodes, account) as late:
                await late.submit(issue)
                assert late.expiry() > machine_time().wall_ms + DAY_MS // 2
            nursery.cancel_scope.cancel()
        member.engine.executor.close()
