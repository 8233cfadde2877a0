"""Save, verify and install snapshots: a node's stores up to a checkpoint, in one self-verifying file.

A snapshot serves nodes that cannot execute the chain because earlier blocks were pruned, or that have lost their state
store. Nothing in the file is trusted. The headers must link from the genesis to a commit certificate, batches (whole or
pruned) must belong to their blocks, receipts must be the leaves of the headers' effects roots, and the state must have
the root that a header lists for the checkpoint. Only the index from used nonces to receipts cannot be proven; it is
checked for consistency. Log lines must hash to their heads in that state. A node fetches any that the file lacks.

The state, the log lines and all receipts are held in memory while a snapshot is verified and installed.
"""

import shutil
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import BinaryIO, TypeAlias

from msgspec import structs

from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochConfigs, NextEpochConfig
from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.chain.pruned import AnyBatch, PrunedBatch, check_batches, prunable
from p2pledger.chain.receipt import Executed, effects_leaves, effects_root
from p2pledger.chain.transaction import Body
from p2pledger.consensus.certificates import check_certificate
from p2pledger.consensus.epoch_change import EpochChangeProof, follow
from p2pledger.consensus.journal import CommittedRecord, HaltRecord, ViewRecord
from p2pledger.consensus.replica import Replica
from p2pledger.engine.epochs import entering, load_epoch_configs
from p2pledger.engine.events import Archive
from p2pledger.engine.lines.export import VerifiedLines, check_lines
from p2pledger.engine.lines.gaps import GapCount
from p2pledger.engine.lines.store import LineStore
from p2pledger.engine.ports import (
    AppendBlock,
    KeepCertificate,
    LedgerStore,
    LedgerWrite,
    LetGo,
    LiftHalt,
    StateFlush,
)
from p2pledger.engine.statesync.install import block_writes
from p2pledger.execution import keys
from p2pledger.home.files import make_folder
from p2pledger.home.home import Home
from p2pledger.home.home_lock import exclusive_lock
from p2pledger.home.paths import exists, is_file
from p2pledger.node.application import rules_of
from p2pledger.node.home.damage import page_damage, require_sound_ledger, require_sound_stores
from p2pledger.node.home.ledger import is_new, open_ledger
from p2pledger.node.maintenance.archiver import ArchiveStep
from p2pledger.node.maintenance.line_files import LogLines, log_format_in, stored_lines, write_lines
from p2pledger.node.maintenance.line_repair import OtherLines, carry_lines, keep_own_lines
from p2pledger.node.maintenance.part_files import read_parts, write_part
from p2pledger.node.storage.ledger import LmdbLedgerStore
from p2pledger.node.storage.sign_floor import SignFloor
from p2pledger.node.storage.state_store import LmdbStateSnapshot, LmdbStateStore, finish_replacing, replace_store
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, Shape, decode, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import ConfigError, InvalidInput, ProofError, StoreError, Unavailable, UnusableStore
from p2pledger.primitives.ids import U64, AccountKey, ChainId, Height
from p2pledger.state import tree
from p2pledger.state.ordered import OrderedMap
from p2pledger.state.view import NOTHING

FORMAT = 3
LATER_FORMAT = 4
"""The format version of a snapshot that also holds the configurations of the epochs after the first."""
BARE_FORMAT = 5
"""The format version of a snapshot whose first blocks are headers only, because the node that wrote it had archived
their contents.
"""
LINES_FORMAT = 6
"""The format version of a snapshot with log lines outside the state. Its first blocks may be headers only."""
ROWS_EACH = 1_000


class Head(Record, frozen=True, tag=1):
    """The header of a snapshot file."""

    format: int
    chain: ChainId
    checkpoint: Height
    """The height of the state in the file."""
    tip: Height
    """The last block in the file; it has a commit certificate."""


class KeptBlock(Record, frozen=True, tag=2):
    """A block in a snapshot. Each transaction batch is either whole or pruned; an archived block has no batches."""

    record: CommittedRecord
    whole: tuple[bytes | None, ...]
    pruned: tuple[PrunedBatch | None, ...]


class HeightOutcome(Record, frozen=True, tag=3):
    """The receipts of one height, and the Merkle leaves from which its effects root is computed."""

    height: Height
    receipts: tuple[Executed, ...]
    receipt_keys: tuple[tuple[U64, U64], ...]
    leaves: bytes


class Rows(Record, frozen=True, tag=4):
    """Keys and values of the state."""

    rows: tuple[tuple[bytes, bytes], ...]


class LastBlock(Record, frozen=True, tag=5):
    """The last block of an epoch, which has its own certificate, with the next epoch's configuration."""

    block: KeptBlock
    charter: NextEpochConfig


Part: TypeAlias = Head | KeptBlock | HeightOutcome | Rows | LastBlock | LogLines
_PART: Shape[Part] = Shape(Part)


@dataclass(frozen=True, slots=True)
class SnapshotSummary:
    """A summary of a snapshot file."""

    chain: ChainId
    checkpoint: Height
    tip: Height
    keys: int
    missing_lines: int = 0
    """The number of log lines that the state counts, but that are absent."""
    only_lines: int | None = None
    """If the snapshot was too old to be installed: the number of log lines that the node took from it instead."""


# Saving


def save(home: Home, target: BinaryIO) -> SnapshotSummary:
    """Write a snapshot of a stopped node. Raises Unavailable if no certified header covers its checkpoint yet."""
    founding = home.founding
    with exclusive_lock(home.layout.lock):
        require_sound_stores(home)
        ledger = open_ledger(home, may_create=False)
        try:
            state = LmdbStateStore(home.state, founding.chain, home.map_size)
            try:
                with state.snapshot() as snapshot:
                    return write(founding, ledger, snapshot, target)
            finally:
                state.close()
        finally:
            ledger.close()


def write(
    founding: VerifiedGenesis,
    ledger: LmdbLedgerStore,
    snapshot: LmdbStateSnapshot,
    target: BinaryIO,
    *,
    has_lines: bool = True,
) -> SnapshotSummary:
    """Write a snapshot from stores that are already open. Otherwise like `save`."""
    base = founding.header.height
    tip = next((h for h in range(ledger.tip(), base, -1) if _record(ledger, h).certificate is not None), base)
    checkpoint = snapshot.height
    sealed = {root.height for h in range(checkpoint + 1, tip + 1) for root in _record(ledger, h).header.state_roots}
    if checkpoint not in sealed:
        raise Unavailable(
            f"no certified header lists the state root of checkpoint {checkpoint} yet; run the node a little longer "
            "and try again"
        )
    charters = {charter.first - 1: charter for charter in ledger.charters() if charter.first <= tip + 1}
    gone = max(base, ledger.gone(), snapshot.gone())
    form = BARE_FORMAT if gone > base else LATER_FORMAT if charters else FORMAT
    logs = log_format_in(founding, _record(ledger, checkpoint + 1).header.version)
    write_part(target, Head(form if logs is None else LINES_FORMAT, founding.chain, checkpoint, Height(tip)))
    for height in range(base + 1, tip + 1):
        record = _record(ledger, height)
        whole = tuple(ledger.body(key) for key in record.header.batches)
        pruned = tuple(ledger.pruned(key) for key in record.header.batches)
        is_bare = height <= gone and not all(map(ledger.has_body, record.header.batches))
        kept = KeptBlock(record, () if is_bare else whole, () if is_bare else pruned)
        if height in charters and record.certificate is None:
            raise Unavailable(
                f"block {height} ends an epoch, and this node does not have its certificate yet; run the node a "
                "little longer and try again"
            )
        write_part(target, LastBlock(kept, charters[height]) if height in charters else kept)
        if gone < height <= checkpoint:
            write_part(target, _outcome(Height(height), whole, pruned, snapshot))
    rows: list[tuple[bytes, bytes]] = []
    count = 0
    for row in snapshot.scan(b""):
        rows.append(row)
        count += 1
        if len(rows) == ROWS_EACH:
            write_part(target, Rows(tuple(rows)))
            rows = []
    write_part(target, Rows(tuple(rows)))
    lines = None if logs is None or not has_lines else stored_lines(logs, snapshot)
    write_lines(target, lines or ())
    return SnapshotSummary(founding.chain, checkpoint, Height(tip), count, 0 if lines is None else lines.missing)


def _outcome(
    height: Height, whole: tuple[bytes | None, ...], pruned: tuple[PrunedBatch | None, ...], snapshot: LmdbStateSnapshot
) -> HeightOutcome:
    senders: dict[bytes, Body] = {}
    for data, left in zip(whole, pruned, strict=True):
        batch = left if data is None else prunable(data)
        assert batch is not None, "a committed block has all its batches, whole or pruned"
        senders |= {one.id: decode(Body, one.body, limits.TRANSACTION_BYTES_MAX) for one in batch.transactions}
    receipts = tuple(snapshot.receipts_at(height))
    indexed = tuple(_receipt_key(executed, senders[executed.receipt.transaction], snapshot) for executed in receipts)
    return HeightOutcome(height, receipts, indexed, b"".join(snapshot.effects_leaves(height)))


def _receipt_key(executed: Executed, body: Body, snapshot: LmdbStateSnapshot) -> tuple[int, int]:
    number = keys.account_number(body.sender, snapshot)
    if number is None or snapshot.receipt(number, body.nonce) != executed:
        return (0, 0)
    return (number, body.nonce)


def _record(ledger: LedgerStore, height: int) -> CommittedRecord:
    record = ledger.block(Height(height))
    if record is None:
        raise UnusableStore(f"ledger has no block {height} below its tip {ledger.tip()}")
    return record


# Checking


@dataclass(slots=True)
class VerifiedSnapshot:
    """A verified snapshot: everything to be installed except the blocks, of which only the hashes are kept."""

    saved: SnapshotSummary
    hashes: Mapping[int, bytes]
    """Header hashes by height."""
    parts: list[bytes]
    """The SHA-256 of every length-prefixed record in the file, in order. It detects a file that changes between
    verification and installation.
    """
    flush: StateFlush
    gone: Height
    """Blocks up to this height have headers only."""
    lines: VerifiedLines | None = None
    not_whole: frozenset[int] = frozenset()
    """The heights above the checkpoint of which the file lacks a whole batch."""
    version: int = 1
    """The protocol version of the last block."""


def parts(source: BinaryIO) -> Iterator[tuple[bytes, Part]]:
    """Yield (encoded bytes, decoded value) for each length-prefixed record in a snapshot file.

    Raises ProofError if the file is malformed or truncated.
    """
    return read_parts(source, _PART)


def check(founding: VerifiedGenesis, source: BinaryIO) -> VerifiedSnapshot:
    """Verify a snapshot against this chain's genesis. Raises ProofError, saying what is wrong, if it is invalid."""
    reading = _SnapshotChecker(EpochConfigs(founding))
    for data, part in parts(source):
        reading.digests.append(sha256(data))
        try:
            reading.take(part)
        except InvalidInput as error:
            raise ProofError(f"the snapshot is invalid: {error}") from error
    return reading.finish()


@dataclass(slots=True)
class _SnapshotChecker:
    """The state of verifying a snapshot, part by part."""

    charters: EpochConfigs
    head: Head | None = None
    digests: list[bytes] = field(default_factory=list)
    headers: list[Header] = field(default_factory=list)
    is_certified: bool = False
    effects: dict[int, bytes] = field(default_factory=dict)
    """Effects roots by height, as the headers list them."""
    states: dict[int, bytes] = field(default_factory=dict)
    outcomes: list[HeightOutcome] = field(default_factory=list)
    bodies: dict[bytes, Body] = field(default_factory=dict)
    """The transactions of the last block read, by id."""
    decided: set[tuple[AccountKey, int]] = field(default_factory=set)
    senders: list[tuple[AccountKey, int]] = field(default_factory=list)
    """Sender and nonce for each receipt, in order."""
    gone: Height = Height(0)  # noqa: RUF009 - a NewType of int
    """The height just below the first one that has receipts."""
    rows: dict[bytes, bytes] = field(default_factory=dict)
    lines: dict[bytes, bytes] = field(default_factory=dict)
    not_whole: set[int] = field(default_factory=set)

    def take(self, part: Part) -> None:
        if (self.head is None) != isinstance(part, Head):
            raise ProofError("a snapshot must have exactly one header, at its start")
        match part:
            case Head():
                if not FORMAT <= part.format <= LINES_FORMAT or part.chain != self.charters.chain:
                    raise ProofError(
                        f"the snapshot has an unknown format or belongs to another chain: format {part.format}, chain "
                        f"{part.chain.hex()}"
                    )
                self.head = part
                self.headers.append(self.charters.founding.header)
            case KeptBlock():
                self._block(part)
            case LastBlock():
                self._block(part.block)
                self._next_epoch(part)
            case HeightOutcome():
                self._outcome(part)
            case Rows():
                self.rows.update(part.rows)
            case LogLines():
                self.lines.update(part.lines)

    def _block(self, block: KeptBlock) -> None:
        header, parent = block.record.header, self.headers[-1]
        if header.height != parent.height + 1 or header.parent != parent.hash:
            raise ProofError(f"block {header.height} does not follow block {parent.height}")
        charter = self.charters.at(header.height)
        if (header.epoch, header.validators_hash) != (charter.epoch, charter.validators.hash):
            raise ProofError(f"block {header.height} does not belong to epoch {charter.epoch}")
        certificate = block.record.certificate
        if certificate is not None:
            decided = (certificate.kind, certificate.epoch, certificate.height, certificate.block_hash)
            if decided != ("commit", header.epoch, header.height, header.hash):
                raise ProofError(f"the certificate of block {header.height} is for another block")
            check_certificate(certificate, self.charters.chain, charter.validators)
        self.is_certified = certificate is not None
        kept: list[AnyBatch] = []
        for whole, pruned in zip(block.whole, block.pruned, strict=False):
            if (whole is None) == (pruned is None):
                raise ProofError(f"a batch of block {header.height} is missing, or is both whole and pruned")
            kept.append(whole if pruned is None else pruned)  # type: ignore[arg-type]
        assert self.head is not None, "it comes first"
        if header.height > self.head.checkpoint and sum(isinstance(one, bytes) for one in kept) < len(header.batches):
            self.not_whole.add(header.height)
        is_bare = self.head.format >= BARE_FORMAT and not self.outcomes and not kept
        found = [] if is_bare else check_batches(self.charters.chain, header, kept)
        self.bodies = {one.id: decode(Body, one.body, limits.TRANSACTION_BYTES_MAX) for one in found}
        first = parent.executed_height + 1
        self.effects |= {first + place: root for place, root in enumerate(header.effects_roots)}
        self.states |= {listed.height: listed.root for listed in header.state_roots}
        self.headers.append(header)

    def _next_epoch(self, last: LastBlock) -> None:
        record = last.block.record
        if record.certificate is None:
            raise ProofError(f"block {record.header.height} ends epoch {record.header.epoch} without a certificate")
        follow([EpochChangeProof(record.header, record.certificate, last.charter)], self.charters)

    def _outcome(self, outcome: HeightOutcome) -> None:
        height = outcome.height
        assert self.head is not None, "it comes first"
        if self.head.format >= BARE_FORMAT and not self.outcomes and height > self.headers[0].height + 1:
            self.gone = Height(height - 1)
        following = max(self.gone, self.headers[0].height) + len(self.outcomes) + 1
        if height != self.headers[-1].height or height != following or len(outcome.leaves) % 32:
            raise ProofError(f"the receipts of height {height} are in the wrong place in the file")
        leaves = [outcome.leaves[i : i + 32] for i in range(0, len(outcome.leaves), 32)]
        receipts = [executed.receipt for executed in outcome.receipts]
        if effects_leaves(receipts, {}) != leaves[: len(receipts)] or len(receipts) != len(outcome.receipt_keys):
            raise ProofError(f"the receipts of height {height} are not the leaves of that height's effects tree")
        for place, executed in enumerate(outcome.receipts):
            receipt = executed.receipt
            if (receipt.height, receipt.index) != (height, place) or not executed.is_whole:
                raise ProofError(f"receipt {place} of height {height} has the wrong position or the wrong events")
            body = self.bodies.get(receipt.transaction)
            if body is None:
                raise ProofError(f"receipt {place} of height {height} matches no transaction of its block")
            self.senders.append((body.sender, body.nonce))
        self.decided.update(self.senders[len(self.senders) - len(receipts) :])
        missing = [key.hex() for key, body in self.bodies.items() if (body.sender, body.nonce) not in self.decided]
        # The nonce may have been used in an archived block. But the only leaves are the receipts and one for the
        # writes, so their count shows whether a receipt is missing.
        if self.gone:
            missing = missing if len(leaves) > len(receipts) + 1 else []
        if missing:
            raise ProofError(f"block {height} lacks the receipt of transaction {missing[0]}")
        self.outcomes.append(outcome)

    def finish(self) -> VerifiedSnapshot:
        head, tip = self.head, self.headers[-1].height if self.headers else Height(0)
        first = self.headers[0].height if self.headers else 0
        done = max(self.gone, first) + len(self.outcomes)
        if head is None or head.tip != tip or not self.is_certified or done != head.checkpoint:
            raise ProofError(
                "the snapshot is incomplete: it must end with a certified block and have all receipts up to its "
                "checkpoint"
            )
        if self.gone and self.gone + 2 * limits.WINDOW_MAX >= head.checkpoint:
            raise ProofError(
                "the snapshot lacks the receipts of its last blocks, which a node needs in order to continue"
            )
        for outcome in self.outcomes:
            leaves = [outcome.leaves[i : i + 32] for i in range(0, len(outcome.leaves), 32)]
            if self.effects.get(outcome.height) != effects_root(self.headers[outcome.height - first], leaves):
                raise ProofError(f"no header lists the effects root that the snapshot has for height {outcome.height}")
        root, records = tree.update(lambda key: None, dict(self.rows))
        if self.states.get(head.checkpoint) != root:
            raise ProofError(f"the state has root {root.hex()}, which no header lists for checkpoint {head.checkpoint}")
        records |= {_root_key(height): listed for height, listed in self.states.items() if height <= head.checkpoint}
        logs = log_format_in(self.charters.founding, self.headers[head.checkpoint + 1 - first].version)
        state = OrderedMap(self.rows)
        saved = SnapshotSummary(head.chain, head.checkpoint, tip, len(state), check_lines(logs, state, self.lines))
        lines = None if logs is None else VerifiedLines(logs, state, self.lines.get)
        flush = structs.replace(self._flush(head, records), lines={} if lines is None else lines.packed())
        hashes: dict[int, bytes] = {header.height: header.hash for header in self.headers}
        version = self.headers[-1].version
        return VerifiedSnapshot(
            saved, hashes, self.digests, flush, self.gone, lines, frozenset(self.not_whole), version
        )

    def _flush(self, head: Head, records: Mapping[bytes, bytes | None]) -> StateFlush:
        receipts = [executed for outcome in self.outcomes for executed in outcome.receipts]
        named = [key for outcome in self.outcomes for key in outcome.receipt_keys]
        for (account, nonce), (sender, used) in zip(named, self.senders, strict=True):
            number = self.rows.get(keys.account(sender))
            if (account, nonce) != (0, 0) and (number != encode(account) or nonce != used):
                raise ProofError(f"a receipt is wrongly indexed as nonce {nonce} of account {account}")
        effects = [(outcome.height, outcome.leaves) for outcome in self.outcomes]
        return StateFlush(head.checkpoint, dict(self.rows), receipts, named, records, effects)


def _root_key(height: int) -> bytes:
    return b"r" + height.to_bytes(8, "big")


# Installing


def install(home: Home, source: BinaryIO) -> SnapshotSummary:
    """Install a snapshot in a stopped node's home, keeping the node's own blocks, vote journal and sign floor.

    Missing blocks are appended, a halt is lifted, and the state store is replaced. The log lines of the old store are
    kept, and receipts that the snapshot lacks are archived. If the node could not continue from the snapshot, it only
    takes the log lines that it lacks.

    Raises ProofError for an invalid file; ConfigError if the node is running, has signed with another journal, or has
    no use for the snapshot; and UnusableStore if the ledger has different blocks. Nothing has changed in these cases.
    """
    founding, layout = home.founding, home.layout
    make_folder(home.data)
    with exclusive_lock(layout.lock):
        checked = check(founding, source)
        floor = SignFloor(layout.sign_floor)
        if floor.exists and not exists(home.ledger):
            raise ConfigError(
                f"this key has signed before, but its vote journal {home.ledger} is gone: start once with "
                "--accept-resign-risk, stop the node, and then install the snapshot"
            )
        require_sound_ledger(home)
        finish_replacing(home.state)
        ledger = open_ledger(home)
        try:
            if (obstacle := _obstacle(home, ledger, checked)) is not None:
                return _take_only_lines(home, checked, obstacle)
            if not floor.exists and is_new(home, ledger):
                floor.adopt(ledger.identity, ledger.tip())
            else:
                standing = next((record for record in ledger.journal() if isinstance(record, ViewRecord)), None)
                floor.check(ledger.identity, ledger.tip(), standing)
            _archive_receipts(home, ledger, checked.gone)
            source.seek(0)
            _note_start(home, ledger, floor)
            _append(ledger, checked, source)
            lacking = _replace_state(home, checked)
            if any(isinstance(record, HaltRecord) for record in ledger.journal()):
                ledger.apply([LiftHalt()])
        finally:
            ledger.close()
    return replace(checked.saved, missing_lines=lacking.missing)


def _obstacle(home: Home, ledger: LmdbLedgerStore, checked: VerifiedSnapshot) -> str | None:
    """Return why the node could not continue from the snapshot's state, or None. Raises UnusableStore for a fork."""
    saved, tip = checked.saved, ledger.tip()
    common = min(tip, saved.tip)
    if ledger.committed_hash(common) != checked.hashes[common]:
        raise UnusableStore(f"block {common} of this node's ledger differs from the snapshot's: the chain has forked")
    if checked.version not in rules_of(home):
        return f"its last block has protocol version {checked.version}, which this release does not know"
    own = range(saved.checkpoint + 1, tip + 1)
    lacked = (height for height in own if not all(map(ledger.body, _record(ledger, height).header.batches)))
    if (height := next(lacked, min(checked.not_whole - set(own), default=None))) is not None:
        return (
            f"its state is of height {saved.checkpoint}, and block {height} cannot be executed, because it was "
            "archived or pruned"
        )
    for record in ledger.journal():
        # If the certified chain has the disputed header, our own execution was wrong, and the halt can be lifted.
        if isinstance(record, HaltRecord) and (
            record.disputed is None or checked.hashes.get(record.disputed.height) != record.disputed.hash
        ):
            return f"the node has halted itself, and the snapshot does not settle why: {record.reason}"
    return None


def _take_only_lines(home: Home, checked: VerifiedSnapshot, obstacle: str) -> SnapshotSummary:
    taken, lacking = 0, GapCount()
    if checked.lines is not None:
        with _own_store(home) as store:
            if store is not None:
                lines = OtherLines(LineStore(checked.lines.logs, NOTHING), checked.lines.source)
                taken, lacking = carry_lines(checked.lines.logs, store, lines)
    if not taken:
        raise ConfigError(
            f"this node could not continue from the snapshot: {obstacle}. Nothing was changed. Ask another member for "
            "a newer snapshot"
        )
    return replace(checked.saved, missing_lines=lacking.missing, only_lines=taken)


@contextmanager
def _own_store(home: Home) -> Iterator[LmdbStateStore | None]:
    """Open the home's state store, unless it is missing or damaged, which is the usual reason for a snapshot."""
    store = None
    with suppress(StoreError, ConfigError):
        if is_file(home.state / "data.mdb") and not page_damage(home.state):
            store = LmdbStateStore(home.state, home.founding.chain, home.map_size)
    try:
        yield None if store is None or store.is_new or store.is_torn else store
    finally:
        if store is not None:
            store.close()


def _archive_receipts(home: Home, ledger: LmdbLedgerStore, gone: Height) -> None:
    """Archive the blocks whose receipts this node has and the snapshot lacks, as a retention limit would."""
    with _own_store(home) as store, suppress(UnusableStore):
        if store is None or home.archives is None:
            return
        with store.snapshot() as snapshot:
            done: Height | None = max(snapshot.gone(), ledger.gone(), home.founding.header.height)
        while done is not None and done < (last := min(gone, store.height())):
            with closing(ArchiveStep(home.founding, ledger, store, Archive(Height(done + 1), last))) as step:
                try:
                    step.write(home.archives)
                except OSError as error:
                    raise StoreError(
                        f"{home.archives} cannot be written: {error}; repair that, and run this again"
                    ) from error
            done = step.upto


def _note_start(home: Home, ledger: LmdbLedgerStore, floor: SignFloor) -> None:
    """Record this as a start at which no peer has answered yet (P20).

    The blocks in a snapshot say nothing about what this key has signed.
    """
    tip = ledger.tip()
    replica = Replica(load_epoch_configs(home.founding, ledger).at(Height(tip + 1)), home.validator)
    replica.restore(ledger.journal(), ledger.block(tip) if tip > 0 else None)
    replica.recovery.first_start = floor.first_start
    replica.begin_recovery()
    floor.note_first_start(replica.recovery.first_start)


def _append(ledger: LmdbLedgerStore, checked: VerifiedSnapshot, source: BinaryIO) -> None:
    if checked.gone > ledger.gone():
        ledger.apply([LetGo(checked.gone, range(ledger.tip() + 1))])  # keep the blocks that are already here
    for digest, (data, part) in zip(checked.parts, parts(source), strict=False):
        if sha256(data) != digest:
            raise ProofError("the snapshot has changed while it was read")
        block = part.block if isinstance(part, LastBlock) else part
        if not isinstance(block, KeptBlock):
            continue
        record = block.record
        if record.header.height > ledger.tip():
            charters = entering(part.charter, record.header) if isinstance(part, LastBlock) else []
            ledger.apply([*_writes(ledger, block), *charters])
        elif record.certificate is not None and _record(ledger, record.header.height).certificate is None:
            ledger.apply([KeepCertificate(record.certificate)])


def _writes(ledger: LedgerStore, block: KeptBlock) -> list[LedgerWrite]:
    batches: list[AnyBatch] = []
    for whole, left in zip(block.whole, block.pruned, strict=False):
        batch = left if whole is None else whole
        assert batch is not None, "the file was checked"
        batches.append(batch)
    return block_writes(ledger, block.record.header, batches, AppendBlock(block.record))


def _replace_state(home: Home, checked: VerifiedSnapshot) -> GapCount:
    fresh = home.state.with_name("state.install")
    shutil.rmtree(fresh, ignore_errors=True)
    with closing(LmdbStateStore(fresh, home.founding.chain, home.map_size)) as store:
        store.install([checked.flush], checked.gone)
        lacking = GapCount()
        if checked.lines is not None and checked.saved.missing_lines:
            lacking = keep_own_lines(home, checked.lines.logs, store)
    replace_store(home.state, fresh)
    return lacking


def saved_to(home: Home, path: Path) -> SnapshotSummary:
    """Save a snapshot to a new file, and remove it on failure. Raises InvalidInput if the file already exists."""
    try:
        with path.open("xb") as target:
            return save(home, target)
    except FileExistsError as error:
        raise InvalidInput(f"{path} exists; choose a new file name") from error
    except BaseException:
        path.unlink(missing_ok=True)
        raise
