"""Check that transactions are submitted, signed, executed once with the same result everywhere, and never lost."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from hashlib import sha256

from p2pledger.sim.checker.blocks import Header, Receipt, Transaction, read_batch, read_receipt
from p2pledger.sim.checker.encoding import Unreadable, leaf, merkle_root, state_root, tagged_hash, unpack
from p2pledger.sim.checker.epochs import KnownEpochs
from p2pledger.sim.checker.ledgers import Chain, CheckedNode
from p2pledger.sim.checker.violations import InvariantBroken

OK, E_NONCE = 0, 5
"""Receipt codes. A transaction that fails with E_NONCE does not consume its nonce."""
NONCES_AHEAD = 1024
"""How far below and above a sender's highest nonce an unused nonce is still accepted."""
STATES_REMEMBERED = 4
CHECKPOINT_TRANSACTIONS = 3_000
"""The number of transactions since the last checkpoint that triggers a new one."""


@dataclass(frozen=True, slots=True)
class _Outcome:
    """The result of a height, as reported by the first honest node that executed it."""

    root: bytes
    raw: tuple[bytes, ...]
    receipts: tuple[Receipt, ...]
    named: bytes | None
    """The hash of the next epoch configuration, if this is an epoch's last block under protocol version 1."""

    def has_leaves(self, hashes: Sequence[bytes]) -> bool:
        """Return whether this height's effects root and receipts match these Merkle leaf hashes (A3)."""
        root = merkle_root(hashes)
        whole = root if self.named is None else tagged_hash(b"p2pl/last-block/1", root + self.named)
        return whole == self.root and list(hashes[: len(self.receipts)]) == [receipt.leaf for receipt in self.receipts]


@dataclass(slots=True)
class _Sender:
    """An account's nonce usage."""

    highest: int = 0
    is_known: bool = False
    """Whether the account certainly exists. Until it does, a failed transaction consumes no nonce."""


class Outcomes:
    """The history of transactions in chain order, checked in a single pass (I7).

    The chain orders all transactions. This order is consistent with real time, because a block is checked when it is
    first reported: everything in or before it must have been submitted by then. A transaction that is submitted after a
    receipt therefore cannot precede that receipt's transaction.
    """

    def __init__(self, terms: KnownEpochs) -> None:
        self._terms = terms
        founding = terms.newest
        self._submitted: set[bytes] = set()
        self._bodies: dict[bytes, bytes] = {}
        self._ordered: set[bytes] = set()
        self.batch_heights: dict[tuple[bytes, int], int] = {}
        """The height at which each (origin, sequence number) was ordered."""
        self._used: dict[tuple[bytes, int], bool] = {}
        """The (sender, nonce) pairs that were executed. False means that the nonce may not have been consumed."""
        self._senders: dict[bytes, _Sender] = {key: _Sender(is_known=True) for key in founding.accounts}
        self._reached = 0
        """The highest height that any node has reported."""
        self._unsettled = 0
        """The number of transactions between the last checkpoint and the next height to be reported."""
        self._skipped: dict[int, list[Transaction]] = {}
        self._by_height: dict[int, _Outcome] = {}
        self._replayed: dict[int, tuple[bytes, ...]] = {}
        """The receipts of the heights that were executed only during restarts, and so are known from flushes alone."""
        self._listed: dict[int, bytes] = {}
        self.listed_states: dict[int, bytes] = {}
        """The state roots that committed headers list, by height."""
        self._state_roots: dict[int, bytes] = {}
        self._hashed: dict[bytes, dict[bytes, bytes]] = {}
        """The latest states by their roots. Comparing another node's state with one is faster than hashing it."""
        self._leaves: dict[int, bytes] = {}
        self.executed: dict[bytes, tuple[int, int]] = {}
        """The position of each transaction that has a receipt: the later one, if the first used no nonce."""
        self._without_account: set[tuple[int, int]] = set()
        """The positions of the receipts whose sender had no account yet, according to a node."""
        self.duties: list[bytes] = []
        """The successful operations of validators' nodes that have not been checked yet."""
        self.told: list[tuple[Header, list[tuple[Transaction, Receipt]]]] = []
        """The results of heights that have not been passed to the key release checker yet."""
        self.answered: dict[bytes, tuple[int, int]] = {}

    # Events

    def admit(self, nodes: Iterable[bytes]) -> None:
        """Record that the nodes of a new epoch's validators have accounts."""
        for node in nodes:
            self._senders.setdefault(node, _Sender()).is_known = True

    def submit(self, transaction: Transaction) -> None:
        """Record that a client has submitted or resubmitted a transaction."""
        self._submitted.add(transaction.id)

    def lack_accounts(self, height: int, indexes: Iterable[int]) -> None:
        """Record the receipts of a new height whose senders had no account yet."""
        if height not in self._by_height:
            self._without_account.update((height, index) for index in indexes)

    def store(self, body: bytes) -> None:
        """Record a transaction batch that an honest node has made durable."""
        batch = sha256(body).digest()
        if batch not in self._ordered:
            self._bodies.setdefault(batch, body)

    def list_roots(self, header: Header, executed_before: int) -> None:
        """Check the effects and state roots that a committed header lists against the results of execution (6, I8)."""
        for height, root in enumerate(header.effects_roots, executed_before + 1):
            self._listed[height] = root
            known = self._by_height.get(height)
            if known is not None and known.root != root:
                raise InvariantBroken(
                    f"6, I8: header {header.height} lists effects root {root.hex()[:8]} for height {height}, but "
                    f"execution gave {known.root.hex()[:8]}"
                )
        for height, root in header.state_roots:
            self.listed_states[height] = root
            if self._state_roots.get(height, root) != root:
                raise InvariantBroken(
                    f"6, I8: header {header.height} lists state root {root.hex()[:8]} for height {height}, but "
                    f"execution gave {self._state_roots[height].hex()[:8]}"
                )

    def execute(self, life: CheckedNode, chain: Chain, height: int, root: bytes, raw: tuple[bytes, ...]) -> None:
        """Check an honest node's result for a height. Raises InvariantBroken (5, 6, I2, I6, I8)."""
        if height <= life.executed:
            raise InvariantBroken(f"I6: node {life.index} executed height {height} after height {life.executed}")
        life.executed = height
        known = self._by_height.get(height)
        if known is not None:
            if (known.root, known.raw) != (root, raw):
                raise InvariantBroken(
                    f"6, I8: node {life.index} has different receipts or writes at height {height} from its peers "
                    f"(effects root {root.hex()[:8]}, theirs {known.root.hex()[:8]}); is a contract "
                    "non-deterministic?"
                )
            return
        if self._listed.get(height, root) != root:
            raise InvariantBroken(
                f"6, I8: the effects root of height {height} is {root.hex()[:8]} at node {life.index}, but a "
                f"header lists {self._listed[height].hex()[:8]}"
            )
        receipts = tuple(read_receipt(each) for each in raw)
        last = chain.header(height)
        named = last.next_charter if last.rules == 1 else None
        self._by_height[height] = _Outcome(root, raw, receipts, named)
        for index, receipt in enumerate(receipts):
            if (receipt.height, receipt.index) != (height, index):
                raise InvariantBroken(
                    f"5: receipt {index} of height {height} gives its position as {receipt.height}/{receipt.index}"
                )
        for earlier in range(self._reached + 1, height):
            self._skip(chain.header(earlier))
        self._reached = max(self._reached, height)
        self._replay(chain.header(height), receipts)

    def _skip(self, header: Header) -> None:
        """Handle a block whose executors all crashed before reporting it: its transactions may have been executed."""
        self._skipped[header.height] = self._transactions(header)
        for transaction in self._skipped[header.height]:
            self._used.setdefault((transaction.sender, transaction.nonce), False)

    def _replay(self, header: Header, receipts: Sequence[Receipt]) -> None:
        """Check that each transaction in a block has a receipt here or earlier, and that there are no other
        receipts.
        """
        at = 0
        done: list[tuple[Transaction, Receipt]] = []
        self.told.append((header, done))
        skipped = self._skipped.pop(header.height, None)
        for transaction in self._transactions(header) if skipped is None else skipped:
            if at < len(receipts) and receipts[at].transaction == transaction.id:
                self._check_first(transaction, receipts[at])
                done.append((transaction, receipts[at]))
                at += 1
            elif (transaction.sender, transaction.nonce) not in self._used:
                raise InvariantBroken(
                    f"5: transaction {transaction.id.hex()[:8]} in block {header.height} has no receipt"
                )
        if at < len(receipts):
            raise InvariantBroken(f"5: receipt {at} of height {header.height} matches no transaction in the block")

    def _transactions(self, header: Header) -> list[Transaction]:
        found: list[Transaction] = []
        for batch in header.batches:
            body = self._bodies.pop(batch, None)
            if body is None or batch in self._ordered:
                raise InvariantBroken(
                    f"5: batch {batch.hex()[:8]} of block {header.height} is in the chain twice, or was never stored"
                )
            self._ordered.add(batch)
            try:
                found += read_batch(body)
                self.batch_heights.setdefault(unpack(body)[:2], header.height)
            except Unreadable as error:
                raise InvariantBroken(f"5: block {header.height} contains a malformed batch: {error}") from error
        if merkle_root([leaf(each.id) for each in found]) != header.transaction_root:
            raise InvariantBroken(f"5: the transaction root of block {header.height} does not match its batches")
        self._unsettled += len(found)
        if header.unsettled != self._unsettled:
            raise InvariantBroken(
                f"6: block {header.height} counts {header.unsettled} transactions since the last checkpoint, "
                f"but there are {self._unsettled}"
            )
        interval = self._terms.known(header.epoch).checkpoint_interval
        is_full = header.height % interval == 0 or self._unsettled >= CHECKPOINT_TRANSACTIONS
        self._unsettled = 0 if is_full or not header.batches else self._unsettled
        for each in found:
            if each.chain != self._terms.newest.chain or not each.is_signed(header.rules):
                raise InvariantBroken(f"5, I2: transaction {each.id.hex()[:8]} was executed but is not properly signed")
            if each.id not in self._submitted and each.sender not in self._terms.nodes:
                raise InvariantBroken(f"5, I2: transaction {each.id.hex()[:8]} was never submitted")
        return found

    def _check_first(self, transaction: Transaction, receipt: Receipt) -> None:
        place = (transaction.sender, transaction.nonce)
        sender = self._senders.setdefault(transaction.sender, _Sender())
        used = self._used.get(place)
        here = (receipt.height, receipt.index)
        if receipt.code == OK or sender.is_known:  # The chain itself shows that there is an account.
            self._without_account.discard(here)
        if receipt.code == E_NONCE:
            far = not sender.highest - NONCES_AHEAD < transaction.nonce <= sender.highest + NONCES_AHEAD
            if sender.is_known and not far:
                raise InvariantBroken(
                    f"5: transaction {transaction.id.hex()[:8]} failed with E_NONCE although nonce "
                    f"{transaction.nonce} is in range (the highest used is {sender.highest})"
                )
        elif used:
            raise InvariantBroken(f"5, I2: transaction {transaction.id.hex()[:8]} was executed twice")
        elif here not in self._without_account:
            sender.is_known = sender.is_known or receipt.code == OK
            self._used[place] = sender.is_known
            sender.highest = max(sender.highest, transaction.nonce)
        if receipt.code == OK and transaction.sender in self._terms.nodes:
            self.duties.append(transaction.operations)
        # A sender without an account has no nonces to use, so its failed transaction may be ordered again.
        earlier = self.executed.get(transaction.id, here)
        if earlier != here and earlier not in self._without_account and transaction.id in self.answered:
            raise InvariantBroken(f"9, I5: answered transaction {transaction.id.hex()[:8]} is present twice")
        self.executed[transaction.id] = here

    def flushing(self, height: int, raw: tuple[bytes, ...]) -> None:
        """Record the receipts of a height in a flush, if no node has reported executing it."""
        if height not in self._by_height:
            self._replayed.setdefault(height, raw)

    def answer(self, life: CheckedNode, transaction: bytes, raw: bytes) -> None:
        """Check a receipt that a node has sent to a client. Raises InvariantBroken (9, I5, I7)."""
        receipt = read_receipt(raw)
        if receipt.height > life.tip:
            raise InvariantBroken(
                f"9, I5: node {life.index} sent a receipt from block {receipt.height}, but its ledger ends at "
                f"{life.tip}"
            )
        outcome = self._by_height.get(receipt.height)
        known = self._replayed.get(receipt.height, ()) if outcome is None else outcome.raw
        if receipt.transaction != transaction or raw not in known[receipt.index :][:1]:
            raise InvariantBroken(
                f"I7: node {life.index} sent a receipt for {transaction.hex()[:8]} that is not in the chain"
            )
        self.answered[transaction] = (receipt.height, receipt.index)

    def flush(
        self,
        life: CheckedNode,
        height: int,
        root: bytes | None,
        writes: Mapping[bytes, bytes | None],
        leaves: Sequence[tuple[int, bytes]],
    ) -> None:
        """Check a state that a node has made durable. Raises InvariantBroken (6, I8)."""
        if height == 0:
            life.state.clear()
        for key, value in writes.items():
            if value is None:
                life.state.pop(key, None)
            else:
                life.state[key] = value
        if height > life.tip:
            raise InvariantBroken(f"I6: node {life.index} flushed height {height}, but its ledger ends at {life.tip}")
        life.flushed = height
        for at, hashes in leaves:
            self._check_leaves(life, at, hashes)
        if root is None:
            return
        for other in (self._state_roots.setdefault(height, root), self.listed_states.get(height, root)):
            if other != root:
                raise InvariantBroken(
                    f"6, I8: node {life.index} has state root {root.hex()[:8]} at height {height}, but a peer or "
                    f"a header has {other.hex()[:8]}"
                )
        if self._hashed.get(root) != life.state and state_root(life.state) != root:
            raise InvariantBroken(
                f"6, I8: the state of node {life.index} at height {height} does not hash to its reported root "
                f"{root.hex()[:8]}"
            )
        if root not in self._hashed:
            self._hashed = dict([*self._hashed.items(), (root, dict(life.state))][-STATES_REMEMBERED:])
        life.executed = max(life.executed, height)  # the state may have come from state sync (P21)

    def _check_leaves(self, life: CheckedNode, height: int, hashes: bytes) -> None:
        if self._leaves.setdefault(height, hashes) is not hashes:
            if self._leaves[height] != hashes:
                raise InvariantBroken(
                    f"6, I8: node {life.index} stored different effects for height {height} from its peers"
                )
            return
        parts = [hashes[i : i + 32] for i in range(0, len(hashes), 32)]
        outcome = self._by_height.get(height)
        if outcome is None:
            return
        if not outcome.has_leaves(parts):
            raise InvariantBroken(
                f"6, I8: the effects tree of height {height} at node {life.index} does not match the reported "
                "root and receipts"
            )

    def receipts_of(self, height: int) -> Sequence[Receipt] | None:
        """Return the receipts of a height, or None if no node has reported them."""
        outcome = self._by_height.get(height)
        return None if outcome is None else outcome.receipts

    # The end

    def missing_at(self, life: CheckedNode) -> list[bytes]:
        """Return the transactions whose receipts clients received but which a node has not executed."""
        return [transaction for transaction, (height, _) in self.answered.items() if height > life.executed]
