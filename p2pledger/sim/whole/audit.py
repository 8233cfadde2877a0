"""The final checks of a whole-node run: every store must hold what clients were told."""

import hashlib
from collections import Counter
from collections.abc import Mapping, Sequence

from p2pledger.chain.batch import parse_batch
from p2pledger.chain.receipt import Executed
from p2pledger.chain.transaction import parse
from p2pledger.execution import keys
from p2pledger.node.home.home import Home
from p2pledger.node.home.stores import opened_stores
from p2pledger.node.node import MemberNode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.ids import AccountKey, Height, Nonce, TransactionId
from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.whole.trace import RunRecorder
from p2pledger.state import tree


def same_receipts(nodes: Sequence[MemberNode], acknowledged: Mapping[tuple[AccountKey, Nonce], Executed]) -> None:
    """Check that every node has each acknowledged receipt exactly as the client received it (invariant 9)."""
    for node in nodes:
        executor = node.engine.executor
        for (account, nonce), executed in acknowledged.items():
            number = keys.account_number(account, executor.state)
            found = None if number is None else executor.receipt(number, nonce)
            if found != executed:
                raise InvariantBroken(f"9: a client received {executed} for nonce {nonce}, but a node has {found}")


def same_states(nodes: Sequence[MemberNode]) -> None:
    """Check that stores at the same height have the same keys, values and root (invariant 6)."""
    found: dict[Height, tuple[bytes, bytes]] = {}
    for node in nodes:
        snapshot = node.driver.state.snapshot()
        try:
            content = hashlib.sha256(b"".join(sha256(key) + sha256(value) for key, value in snapshot.scan(b"")))
            state = (tree.root(snapshot.tree), content.digest())
            if found.setdefault(snapshot.height, state) != state:
                raise InvariantBroken(f"6: two nodes have different states at height {snapshot.height}")
        finally:
            snapshot.close()


def audit_stores(homes: Sequence[Home], testimony: RunRecorder) -> list[int]:
    """Reopen the stopped nodes' stores, check that each has every acknowledged transaction, and return
    their heights.
    """
    promised = {executed.receipt.transaction for executed in testimony.acknowledged.values()}
    highest = max((executed.receipt.height for executed in testimony.acknowledged.values()), default=Height(0))
    tips = []
    for home in homes:
        with opened_stores(home) as stores:
            tip = stores.ledger.tip()
            found: Counter[TransactionId] = Counter()
            for height in range(1, tip + 1):
                record = stores.ledger.block(Height(height))
                assert record is not None
                for batch in record.header.batches:
                    body = stores.ledger.body(batch)
                    if body is None:
                        raise InvariantBroken(f"9: block {height} is stored without the body {batch.hex()}")
                    found.update(parse(data).id for data in parse_batch(body).transactions)
        if tip < highest:
            raise InvariantBroken(
                f"9: a store ends at height {tip}, but a client holds a receipt from height {highest}"
            )
        missing = [transaction for transaction in promised if not found[transaction]]
        if missing:
            raise InvariantBroken(f"9: {len(missing)} acknowledged transactions are missing from a node's blocks")
        tips.append(int(tip))
    return tips
