"""Check the stores of stopped nodes: they agree with each other, with their clients, and with the workload."""

from collections import Counter
from collections.abc import Iterable, Mapping
from contextlib import ExitStack
from pathlib import Path

from p2pledger.client.ledger import Receipt
from p2pledger.demo.chaos.waiting import ChaosFailure
from p2pledger.demo.store_inspection import StoppedNodeStores, open_stopped_node
from p2pledger.sim.workload import Workload


def check_stores(homes: Mapping[str, Path], acknowledged: Mapping[bytes, Receipt], workload: Workload | None) -> int:
    """Run all checks, and return the number of blocks that all nodes have. Raise ChaosFailure."""
    with ExitStack() as stack:
        stores = {name: stack.enter_context(open_stopped_node(home)) for name, home in homes.items()}
        common = min(each.tip for each in stores.values())
        _check_agreement(stores, common)
        for name, each in stores.items():
            _check_receipts(name, each, acknowledged)
        if workload is not None:
            _check_states(max(stores.values(), key=lambda each: each.tip), workload)
        return common


def _check_agreement(stores: Mapping[str, StoppedNodeStores], common: int) -> None:
    for height in range(1, common + 1):
        found = {
            name: (each.block_hash(height), each.effects_root(height), each.state_root(height))
            for name, each in stores.items()
        }
        if len(set(found.values())) > 1:
            groups = [", ".join(name for name in found if found[name] == one) for one in dict.fromkeys(found.values())]
            raise ChaosFailure(f"the nodes disagree about block {height} or its results: {' versus '.join(groups)}")
    for tip in {each.tip for each in stores.values()}:
        if len({each.state_digest() for each in stores.values() if each.tip == tip}) > 1:
            raise ChaosFailure(f"the nodes that stopped at height {tip} have different states")


def _check_receipts(name: str, stores: StoppedNodeStores, acknowledged: Mapping[bytes, Receipt]) -> None:
    executed = [done for height in range(1, stores.tip + 1) for done in stores.receipts(height)]
    if wrong := differences(Counter(done.receipt.transaction for done in executed), acknowledged):
        raise ChaosFailure(f"the ledger of {name!r} is wrong; {wrong}")
    for done in executed:
        told = acknowledged.get(done.receipt.transaction)
        if told is not None and told.executed != done:
            raise ChaosFailure(
                f"the receipt that {name!r} stored for {done.receipt.transaction.hex()} differs from the one that the "
                "client received"
            )


def _check_states(stores: StoppedNodeStores, workload: Workload) -> None:
    for height, state in stores.states():
        try:
            workload.check(state)
        except AssertionError as error:
            raise ChaosFailure(f"{type(workload).__name__}.check fails after block {height}: {error}") from error


def differences(found: Mapping[bytes, int], acknowledged: Iterable[bytes]) -> str:
    """Name the acknowledged transactions that are missing, and any that occur twice. Return "" if there are none."""
    lost = [one.hex() for one in acknowledged if one not in found]
    twice = [one.hex() for one, count in found.items() if count > 1]
    return "; ".join(f"{word}: {', '.join(which)}" for word, which in (("lost", lost), ("twice", twice)) if which)
