"""Tell the checker what a node writes to its stores, and what they really hold. Engines and whole nodes share this."""

from collections.abc import Sequence
from contextlib import closing

from p2pledger.engine.lines.store import LineStore
from p2pledger.engine.ports import (
    AppendBlock,
    KeepCertificate,
    KeepCharter,
    LedgerWrite,
    PutBody,
    PutJournal,
    StateFlush,
    StateStore,
)
from p2pledger.health.access.log_format import PatientLogs
from p2pledger.primitives.codec import encode
from p2pledger.sim.checker import Observer


def root_key(height: int) -> bytes:
    """Return the key of a checkpoint's root among the records of the state tree."""
    return b"r" + height.to_bytes(8, "big")


def report_writes(observer: Observer, node: int, writes: Sequence[LedgerWrite]) -> None:
    """Report writes to the ledger store that have become durable."""
    blocks = []
    for write in writes:
        match write:
            case PutJournal():
                observer.wrote(node, encode(write.record))
            case PutBody():
                observer.stored(node, write.data)
            case AppendBlock():
                certificate = write.record.certificate
                blocks.append((encode(write.record.header), encode(certificate) if certificate else None))
    observer.appended(node, blocks)
    for write in writes:
        if isinstance(write, KeepCharter):
            observer.entered(node, encode(write.charter))
        elif isinstance(write, KeepCertificate):
            observer.certified(node, encode(write.certificate))


def report_receipts(observer: Observer, node: int, flush: StateFlush) -> None:
    """Report the receipts in a flush before it is written, because a kill may keep us from learning that it was."""
    for height, _ in flush.effects:
        observer.flushing(node, height, (encode(one) for one in flush.receipts if one.receipt.height == height))


def report_flush(observer: Observer, node: int, flush: StateFlush) -> None:
    """Report a flush that has become durable."""
    observer.flushed(node, flush.height, flush.tree.get(root_key(flush.height)), flush.writes, flush.effects)


def report_lines(observer: Observer, node: int, store: StateStore, *, may_have_lost: bool = False) -> None:
    """Let the checker read the log lines in a state store: in its line store or, until they are moved, in its state."""
    if observer.health is None:
        return
    with closing(store.snapshot()) as snapshot:
        lines = LineStore(PatientLogs(), snapshot.lines)
        observer.holds_lines(node, lambda key: lines.get(key) or snapshot.get(key), may_have_lost=may_have_lost)
