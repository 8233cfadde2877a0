"""Check a chain that runs the health application: its logs, leases, expiry, tree depth and consents.

The models advance when a node flushes its state, because a flush has the receipts of all its blocks. The reports of
execution do not: a node that restarts executes its last blocks again without reporting them.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import replace

from p2pledger.sim.checker.accesses import Accesses
from p2pledger.sim.checker.blocks import Header, Receipt, Transaction, read_receipt
from p2pledger.sim.checker.consents import UNJUDGED, ConsentModel, Listing
from p2pledger.sim.checker.epochs import KnownEpochs
from p2pledger.sim.checker.leases import Vouching
from p2pledger.sim.checker.ledgers import Chain
from p2pledger.sim.checker.lines import Lines
from p2pledger.sim.checker.tree_depth import Shape
from p2pledger.sim.checker.violations import InvariantBroken

_DEFAULT_POLICY, _BREAK_GLASS_WINDOW = 7, 9
"""The positions of `default_policy` and `break_glass_window_ms` among the parameters."""


class HealthChecker:
    """The models of one chain, which are compared with its state at each new checkpoint."""

    def __init__(self, terms: KnownEpochs, chain: Chain, reached: Counter[str], *, has_liars: bool) -> None:
        self.consents = ConsentModel(dict(terms.known(0).members), reached, has_liars=has_liars)
        self.accesses = Accesses(reached)
        self.lines = Lines(self.accesses.check_line)
        self.height = 0
        """The last block that the models have executed."""
        self._terms, self._chain, self._reached = terms, chain, reached
        self._shape = Shape.of(terms.known(0))
        self._transactions: dict[bytes, Transaction] = {}
        self._operations: dict[bytes, bytes] = {}
        """One copy of equal operations. A flood of junk repeats the same large ones."""
        self._receipts: dict[int, list[Receipt]] = {}
        self._vouchings: list[Vouching] = []
        self._listings: list[Listing] = []

    def submitted(self, transaction: Transaction) -> None:
        """Record a client's transaction."""
        operations = self._operations.setdefault(transaction.operations, transaction.operations)
        self._transactions[transaction.id] = replace(transaction, operations=operations)

    def flushing(self, height: int, receipts: Iterable[bytes]) -> None:
        """Record the receipts of a block that an honest node is about to flush."""
        if height > self.height and height not in self._receipts:
            self._receipts[height] = [read_receipt(data) for data in receipts]

    def vouched(self, vouching: Vouching) -> None:
        """Record a node's answer about a lease, to be checked when the models have reached its height."""
        self._vouchings.append(vouching)
        self._reached["lease vouched for"] += 1

    def listed(self, listing: Listing) -> None:
        """Record a node's list of consents, to be checked when the models pass its height."""
        self._listings.append(listing)

    def flushed(self, height: int, state: Mapping[bytes, bytes]) -> None:
        """Check the state at a checkpoint, unless a later one has been checked. Raises InvariantBroken."""
        blocks = range(self.height + 1, height + 1)
        if not blocks or not self._receipts.keys() >= set(blocks):
            return
        for self.height in blocks:
            header = self._chain.header(self.height)
            done = [(self._transactions.get(one.transaction), one) for one in self._receipts.pop(self.height)]
            epoch = self._terms.known(header.epoch)
            self.accesses.execute(header, done)
            self.consents.execute(header, epoch.parameters[_DEFAULT_POLICY], done)
            self._check_answers(header)
            self._shape = self._shape.after_block(epoch)
            if self._shape.before != self._shape.depth:
                self._reached["tree being deepened"] += 1
        self.accesses.check(header, state, epoch.parameters[_BREAK_GLASS_WINDOW])
        self.consents.check(height, state)
        self._shape.check(height, state)

    def demand_judged(self, flushed: int) -> None:
        """Raise InvariantBroken if the models have stopped before this height, or have passed over a request."""
        if self.height < flushed:
            raise InvariantBroken(
                f"I20: nothing after height {self.height} was judged, although all nodes have flushed height {flushed}"
            )
        if count := self._reached[UNJUDGED]:
            raise InvariantBroken(f"I20: {count} requests were not judged; add what the chain has used to the model")

    def _check_answers(self, header: Header) -> None:
        """Check what nodes said when they were at this height, or at an earlier one."""
        for vouching in self._vouchings:
            if vouching.tip <= header.height:
                self.accesses.leases.check_vouching(vouching, self.consents, header.height)
        for listing in self._listings:
            if listing.height == header.height:
                self.consents.check_listing(listing, header.time_ms)
        self._vouchings = [one for one in self._vouchings if one.tip > header.height]
        self._listings = [one for one in self._listings if one.height > header.height]
