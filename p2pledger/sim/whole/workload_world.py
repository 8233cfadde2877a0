"""Let a `Workload` drive whole nodes, by giving it the part of `World` that makes sense for them."""

from collections.abc import Sequence
from itertools import count
from random import Random
from typing import TYPE_CHECKING, Any, cast

import trio

from p2pledger.chain.transaction import Transaction
from p2pledger.client.ledger import LedgerClient, Receipt
from p2pledger.engine.events import DutiesDue
from p2pledger.engine.lines.view import LinesMissing
from p2pledger.execution.contract import Duty
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import TransactionId
from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.clients import Clients
from p2pledger.sim.consortium import Consortium
from p2pledger.sim.failure import CheckFailed
from p2pledger.sim.history import Request
from p2pledger.sim.script_runner import ScriptError
from p2pledger.sim.whole.machine import Machine, WallClock
from p2pledger.sim.whole.member_clients import AGAIN_S, MemberClients
from p2pledger.sim.whole.trace import RunRecorder
from p2pledger.sim.workload import EXTRA_ROUNDS_MAX, Workload

if TYPE_CHECKING:
    from p2pledger.sim.world import World

EXTRA_ROUND_S = 0.2
"""The pause between two rounds in the healed world, which is enough to commit a block."""


class WorkloadWorld:
    """What a workload sees of a consortium of whole nodes. The names are those of `World`."""

    def __init__(
        self,
        workload: Workload,
        consortium: Consortium,
        machines: Sequence[Machine],
        members: MemberClients,
        testimony: RunRecorder,
        clock: WallClock,
        random: Random,
    ) -> None:
        self.workload, self.consortium, self.nodes, self.random = workload, consortium, machines, random
        self.n, self.seated = len(machines), list(range(len(machines)))
        self.parameters, self.rules = consortium.founding.parameters, consortium.founding.genesis.version
        self.observer, self.history = testimony.observer, testimony.history
        self.history.notation = workload.report_notation
        self.clients = Clients(consortium)
        self.keys: dict[bytes, SigningKey] = {}
        """The keys with which the workload has signed, by account."""
        self._members, self._testimony, self._clock = members, testimony, clock
        self._rounds = count()
        self._unsent: list[tuple[int, Transaction]] = []

    def __getattr__(self, name: str) -> Any:
        raise ScriptError(f"the workload uses world.{name}, which whole nodes do not have. Run it with --layer engine")

    # For the workload

    @property
    def now(self) -> int:
        """Milliseconds since the start of the run."""
        return int(trio.current_time() * 1000)

    @property
    def wall_ms(self) -> int:
        """The time on an accurate wall clock."""
        return self._clock.now_ms()

    def pass_time(self, ms: int) -> None:
        """Advance every wall clock by `ms`."""
        self._testimony.note(trio.current_time(), f"{ms} ms pass")
        self._clock.ahead_ms += ms

    def heights(self) -> list[int]:
        """Return each node's committed height, or 0 if it is down."""
        return [0 if machine.node is None else int(machine.node.driver.ledger.tip()) for machine in self.nodes]

    def submit_fresh(self, index: int) -> TransactionId | None:
        """Submit a transaction from the workload, and return its id."""
        return self.submit_operations(index, self.workload.operations(self.random, 1))

    def submit_operations(
        self, index: int, operations: Sequence[Record], sender: int | None = None
    ) -> TransactionId | None:
        """Submit operations through member `index`, signed by the member `sender` or by default by that member."""
        account = self.consortium.accounts[(index if sender is None else sender) % self.n]
        return self.submit_signed(index, account, operations)

    def submit_signed(
        self, index: int, key: SigningKey, operations: Sequence[Record], cosigners: Sequence[SigningKey] = ()
    ) -> TransactionId | None:
        """Submit operations through the client of member `index`, and return the transaction's id.

        A node keeps its own nonces. So what is to be signed with a node's key is handed to that node, and has no id.
        """
        machine = next((one for one in self.nodes if one.home.node == key.public), None)
        if machine is not None:
            if machine.node is not None:
                machine.node.driver.post(DutiesDue(cast(Sequence[Duty], operations), cosigners))
            return None
        transaction = self._signed(index, key, operations, cosigners)
        self._unsent.append((index, transaction))
        return transaction.id

    def _signed(
        self, index: int, key: SigningKey, operations: Sequence[Record], cosigners: Sequence[SigningKey] = ()
    ) -> Transaction:
        transaction = self.clients.sign(key, operations, self.wall_ms, cosigners)
        self.keys[key.public] = key
        self.history.add(Request(transaction.id, transaction.body.sender, index, tuple(operations), self.now))
        return transaction

    # For the run

    def begin(self) -> None:
        """Set the workload up."""
        self.workload.begin(cast("World", self))

    async def work(self, senders: trio.Nursery, lanes: int = 1) -> None:
        """Submit `lanes` rounds at a time until cancelled. Each transaction is followed up by a task in `senders`."""
        while True:
            await trio.sleep(self.random.randint(5, 120) / 1000)
            self._submit_rounds(senders, lanes)

    async def finish(self, senders: trio.Nursery) -> None:
        """Give the workload the further rounds that it asks for in the healed world."""
        for _ in range(EXTRA_ROUNDS_MAX):
            if not self.workload.needs_more_rounds(self.history):
                return
            self._submit_rounds(senders, 1)
            await trio.sleep(EXTRA_ROUND_S)

    def _submit_rounds(self, senders: trio.Nursery, rounds: int) -> None:
        for _ in range(rounds):
            self.workload.submit(cast("World", self), next(self._rounds))
        while self._unsent:
            index, transaction = self._unsent.pop(0)
            senders.start_soon(self._send, self._members.ledgers[index], transaction)

    async def _send(self, ledger: LedgerClient, transaction: Transaction) -> Receipt | Code:
        outcome, request = await self._members.send(ledger, transaction), self.history.get(transaction.id)
        if isinstance(outcome, Code) and request is not None:
            request.rejection = outcome
        return outcome

    async def be_served(self, ledger: LedgerClient, member: int) -> None:
        """Submit one new transaction until it has a verified receipt."""
        operations = self.workload.operations(self.random, 1)
        transaction = self._signed(member, self.consortium.accounts[member], operations)
        while isinstance(await self._send(ledger, transaction), Code):
            await trio.sleep(AGAIN_S)

    def check(self, machine: Machine) -> None:
        """Run the workload's check on a node that has executed a block."""
        assert machine.engine is not None
        executor = machine.engine.executor
        self._check_receipts(machine)
        try:
            self.workload.check(executor.with_lines(executor.state))
        except LinesMissing:
            return  # The checker knows whether this node may lack lines.
        except Exception as error:
            place = f"  where: node {machine.index}, height {executor.executed}"
            raise InvariantBroken(f"{_failed('the state', error)}\n{place}") from error

    def _check_receipts(self, machine: Machine) -> None:
        assert machine.engine is not None
        for request in self.history.take_unchecked(machine.engine.executor.executed):
            try:
                self.workload.check_receipt(request, machine.engine.executor.state)
            except Exception as error:
                place = f"  where: node {machine.index}, height {request.height}\n  operation: {request}"
                raise InvariantBroken(f"{_failed('a receipt', error)}\n{place}") from error

    def check_coverage(self) -> None:
        """Check the last receipts, and let the workload judge whether the run has tested enough."""
        for machine in self.nodes:
            if machine.engine is not None:
                self._check_receipts(machine)
        try:
            self.workload.check_coverage(self.history)
        except Exception as error:
            raise InvariantBroken(_failed("the run's coverage", error)) from error

    def crashed(self, machine: Machine) -> None:
        """Tell the workload that a node has gone down."""
        self.workload.crashed(cast("World", self), machine.index)

    def check_history(self) -> None:
        """Run the workload's check on the clients' history."""
        try:
            self.workload.check_history(self.history)
        except Exception as error:
            said = _failed("the clients' history", error)
            raise InvariantBroken(f"{said}\n  operation: {self.history.current}") from error


def _failed(subject: str, error: Exception) -> str:
    if isinstance(error, CheckFailed):
        return str(error)
    return f"The workload's check of {subject} failed with {type(error).__name__}: {error}"
