"""Several programs submit with one key through whole nodes: each operation is executed once, and none is refused."""

from collections import Counter
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest
import trio

from p2pledger.chain.genesis import Parameters
from p2pledger.chain.transaction import parse
from p2pledger.client import nonces
from p2pledger.client.ledger import LedgerClient, Receipt
from p2pledger.health.identity.credentials import CredentialIssue, CredentialRevoke
from p2pledger.health.identity.directory import IdentityRegister
from p2pledger.sim.clinic import Person, hospital_of
from p2pledger.sim.consortium import WALL_START_MS, seeded_key
from p2pledger.sim.whole import determinism
from p2pledger.sim.whole.nodes import Nodes, Trouble

pytestmark = pytest.mark.slow

ROUNDS = 6


class Gateways:
    """One at each node, all with the key of the first hospital; each sees to one practitioner."""

    def __init__(self, nodes: Nodes) -> None:
        self.done: Counter[int] = Counter()
        self.sent = 0
        self._nodes, self._testimony = nodes, nodes.testimony

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._nodes.network.deliver)
            for machine in self._nodes.machines:
                nursery.start_soon(machine.keep_alive)
            with trio.fail_after(60):
                async with trio.open_nursery() as gateways:
                    for member in range(4):
                        gateways.start_soon(self.work, member)
            nursery.cancel_scope.cancel()

    async def work(self, member: int) -> None:
        """Issue and revoke in turn: whatever was executed twice, or not at all, refuses the next one."""
        clients, hospital, nurse = self._nodes.clients, self._nodes.consortium.accounts[0], Person(member, False)
        own_first, employer = clients.nodes[member:] + clients.nodes[:member], hospital_of(self._nodes.world)
        async with clients.open(seeded_key("gateway", member), own_first, f"client-{member}") as ledger:
            enrolment = IdentityRegister(nurse.did, "practitioner", nurse.key.public, bytes(32), employer, bytes(32))
            await self._heard(ledger.as_account(nurse.key)).submit(enrolment, cosigners=[hospital])
            shared = self._heard(ledger.as_account(hospital))
            for _ in range(ROUNDS):
                await shared.submit(CredentialIssue(nurse.did, "nurse", bytes(32), WALL_START_MS, 2 * WALL_START_MS))
                await shared.submit(CredentialRevoke(nurse.did, "nurse"))
                self.done[member] += 1

    def _heard(self, ledger: LedgerClient) -> LedgerClient:
        """The observer hears of whatever it signs."""
        send = ledger.send

        async def heard(data: bytes) -> Receipt:
            transaction = parse(data)
            self.sent += 1
            self._testimony.observer.submitted(data)
            receipt = await send(data)
            self._testimony.acknowledge(transaction.body.sender, transaction.body.nonce, receipt.executed)
            return receipt

        ledger.send = heard  # type: ignore[method-assign]
        return ledger


@pytest.mark.parametrize("seed", range(3))
def test_programs_with_one_key_do_not_hinder_each_other(
    seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Even where all of them begin in the same lane."""
    chance = Random(seed)
    choose = SimpleNamespace(randbelow=lambda most: 0 if most == nonces.LANES else chance.randrange(most))
    monkeypatch.setattr(nonces, "secrets", choose)
    nodes = Nodes(seed, 4, Trouble(), Parameters(timeout_ms=300, timeout_cap_ms=2_400), tmp_path)
    nodes.network.slowness = {chance.choice(nodes.machines).name: 5.0}
    gateways = Gateways(nodes)
    determinism.run(seed, gateways.run)
    assert gateways.done == dict.fromkeys(range(4), ROUNDS)
    assert gateways.sent < 4 * (2 * ROUNDS + 1) * 1.5, "most are signed once"
