"""Read what a whole node's stores and archives really hold, and show it to the checker."""

from collections.abc import Iterable, Mapping
from contextlib import closing
from pathlib import Path

from p2pledger.chain.receipt import Executed
from p2pledger.engine.lines.export import VerifiedLines
from p2pledger.engine.lines.store import LineStore
from p2pledger.engine.ports import LedgerStore, StateSnapshot, StateStore
from p2pledger.execution import keys
from p2pledger.execution.logs import line_key, split_line_key
from p2pledger.health.access.log_format import PatientLogs
from p2pledger.node.maintenance.archives import opened_archive
from p2pledger.node.node import MemberNode
from p2pledger.node.storage.archives import archives_in
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.ids import AccountKey, Height, Nonce
from p2pledger.sim.checker import InvariantBroken, Observer
from p2pledger.sim.checker.retention import Policy, StoredBlock
from p2pledger.sim.store_reports import report_lines, root_key
from p2pledger.sim.whole.damage import forge_line
from p2pledger.state.view import NOTHING


class Auditor:
    """Reports one machine's stores."""

    def __init__(self, observer: Observer, node: int, archives: Path | None, age_ms: int | None) -> None:
        self.age_ms = age_ms
        """The age above which the node's settings let it archive a block, or None if it must keep everything."""
        self._observer, self._node, self._archives = observer, node, archives
        self._read: dict[bytes, dict[int, StoredBlock]] = {}
        """The blocks in each archive that has been read, by the file's contents."""

    def opened(self, ledger: LedgerStore, state: StateStore, *, may_have_lost_lines: bool) -> None:
        """Report everything that a node starts from. Raises InvariantBroken."""
        journal = [encode(record) for record in ledger.journal()]
        self._observer.reached["restart with a journal"] += bool(journal)
        with closing(state.snapshot()) as snapshot:
            blocks = _blocks(ledger, snapshot)
            self._observer.started(self._node, [block.header for block in blocks], journal)
            root = snapshot.tree(root_key(snapshot.height))
            self._observer.holds_state(self._node, snapshot.height, root, dict(snapshot.scan(b"")))
        report_lines(self._observer, self._node, state, may_have_lost=may_have_lost_lines)
        self._report_blocks(blocks)

    def dropped(self, ledger: LedgerStore, state: StateStore) -> None:
        """Report the blocks of a running node that has just archived or thinned some."""
        with closing(state.snapshot()) as snapshot:
            self._report_blocks(_blocks(ledger, snapshot))

    def check_export(self, state: StateStore) -> None:
        """Check the lines that a snapshot would get: all that the node has, and none that was altered on its disk."""
        if self._observer.health is None:
            return
        with closing(state.snapshot()) as snapshot:
            logs = PatientLogs()
            store = LineStore(logs, snapshot.lines)
            exported = VerifiedLines(logs, snapshot, store.get)
            copy, lines = LineStore(logs, NOTHING, exported.packed()), dict(exported)
            wanted = (line_key(end.log, at + 1) for end in logs.ends(snapshot) for at in range(end.count))
            held = {key: snapshot.get(key) or store.get(key) for key in wanted}
            if all(held.values()) and (exported.missing or any(copy.get(key) != held[key] for key in held)):
                raise InvariantBroken(f"I14: a snapshot of node {self._node} would not have its log lines")
            forged = {key: forge_line(line) for key, line in lines.items() if split_line_key(key)[1] == 1}
            if forged.keys() & dict(VerifiedLines(logs, snapshot, (lines | forged).get)):
                raise InvariantBroken(f"I14: a snapshot of node {self._node} would take an altered line as verified")

    def _report_blocks(self, blocks: list[StoredBlock]) -> None:
        archived: dict[int, StoredBlock] = {}
        for file in archives_in(self._archives) if self._archives else ():
            content = file.path.read_bytes()
            if content not in self._read:
                self._read[content] = _archived(file.path)
            archived |= self._read[content]
        policy = Policy(self.age_ms, limits.PRUNE_DISTANCE_HEIGHTS, limits.SYNC_RANGE_BLOCKS_MAX)
        self._observer.holds_blocks(self._node, blocks, archived, policy)


def _blocks(ledger: LedgerStore, state: StateSnapshot) -> list[StoredBlock]:
    blocks, certified = [], ledger.certified_from(Height(1))
    for height in map(Height, range(1, ledger.tip() + 1)):
        record = ledger.block(height)
        if record is None:
            raise InvariantBroken(f"9: block {height} is missing below the tip {ledger.tip()}")
        if record.certificate is not None:  # Proofs find their certificates in this other way.
            if certified != record:
                raise InvariantBroken(f"I17: the certificate of block {height} is stored, but not found for proofs")
            certified = ledger.certified_from(Height(height + 1))
        has_batches = all(ledger.body(batch) or ledger.pruned(batch) for batch in record.header.batches)
        receipts = _receipts(state.receipts_at(height)) if height <= state.height else None
        certificate = None if record.certificate is None else encode(record.certificate)
        blocks.append(StoredBlock(encode(record.header), certificate, has_batches, receipts))
    return blocks


def _archived(path: Path) -> dict[int, StoredBlock]:
    with opened_archive(path) as archive:
        return {
            block.header.height: StoredBlock(encode(block.header), None, block.is_whole, _receipts(block.receipts))
            for block in archive.blocks()
        }


def _receipts(executed: Iterable[Executed]) -> list[bytes]:
    return [encode(one.receipt) for one in executed]


def same_receipts(node: MemberNode, acknowledged: Mapping[tuple[AccountKey, Nonce], Executed]) -> None:
    """Check that a node finds each acknowledged receipt that it has not archived, as the client received it."""
    executor = node.engine.executor
    for (account, nonce), executed in acknowledged.items():
        number = keys.account_number(account, executor.state)
        found = None if number is None else executor.receipt(number, nonce)
        if found != executed and (found is not None or executed.receipt.height > executor.gone):
            raise InvariantBroken(f"9: a client received {executed} for nonce {nonce}, but a node has {found}")
