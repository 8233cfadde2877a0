"""Several programs submit with one key through whole nodes: each operation is executed once, and none is refused."""

import shutil
import tempfile
from collections import Counter
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from p2pledger.chain.genesis import Parameters
from p2pledger.chain.transaction import parse
from p2pledger.client import nonces
from p2pledger.client.ledger import LedgerClient, Receipt
from p2pledger.health.identity.credentials import CredentialRevoke
from p2pledger.health.identity.directory import IdentityRegister
from p2pledger.sim.consortium import seeded_key
from p2pledger.sim.whole import determinism
from p2pledger.sim.whole.member_clients import MemberClients, _issue
from p2pledger.sim.whole.nodes import Nodes, Trouble, _fast_folder

pytestmark = pytest.mark.slow

ROUNDS = 6


class Gateways(MemberClients):
    """One at each node, all with the key of the first hospital; each sees to one practitioner."""

    def __init__(self, *arguments: object) -> None:
        super().__init__(*arguments)  # type: ignore[arg-type]
        self.done: Counter[int] = Counter()
        self.sent = 0

    async def work(self, member: int, lanes: int) -> None:
        """Issue and revoke in turn: whatever was executed twice, or not at all, refuses the next one."""
        hospital, gateway = self._consortium.accounts[0], seeded_key("gateway", member)
        own_first = self._nodes[member:] + self._nodes[:member]
        async with self._ledger(gateway, own_first, f"client-{member}") as ledger:
            enrolment = self._enrolment_at(0, member)
            person = self._heard(ledger.as_account(self._practitioner(member)))
            await person.submit(enrolment, cosigners=[hospital])
            shared = self._heard(ledger.as_account(hospital))
            for _ in range(ROUNDS):
                await shared.submit(_issue(enrolment.did, "nurse"))
                await shared.submit(CredentialRevoke(enrolment.did, "nurse"))
                self.done[member] += 1

    def _enrolment_at(self, house: int, member: int) -> IdentityRegister:
        return replace(self._enrolment(member), organisation=self._enrolment(house).organisation)

    def _heard(self, ledger: LedgerClient) -> LedgerClient:
        """The observer hears of whatever it signs."""
        send = ledger.send

        async def heard(data: bytes) -> Receipt:
            transaction = parse(data)
            self.sent += 1
            self._testimony.submitted(transaction)
            receipt = await send(data)
            self._testimony.acknowledge(transaction.body.sender, transaction.body.nonce, receipt.executed)
            return receipt

        ledger.send = heard  # type: ignore[method-assign]
        return ledger


@pytest.mark.parametrize("seed", range(3))
def test_programs_with_one_key_do_not_hinder_each_other(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Even where all of them begin in the same lane."""
    chance = Random(seed)
    choose = SimpleNamespace(randbelow=lambda most: 0 if most == nonces.LANES else chance.randrange(most))
    monkeypatch.setattr(nonces, "secrets", choose)
    folder = Path(tempfile.mkdtemp(prefix="p2pledger-keys-", dir=_fast_folder()))
    try:
        trouble = Trouble(lasts_s=8.0, slow=5.0)
        nodes = Nodes(seed, 4, trouble, Parameters(timeout_ms=300, timeout_cap_ms=2_400), folder)
        consortium, port = nodes.consortium, 7421
        gateways = nodes.clients = Gateways(consortium, nodes.network, nodes.testimony, port)
        determinism.run(seed, nodes.run)
    finally:
        shutil.rmtree(folder, ignore_errors=True)
    assert gateways.done == dict.fromkeys(range(4), ROUNDS)
    assert gateways.sent < 4 * (2 * ROUNDS + 1) * 1.5, "most are signed once"
