"""Rebuild a stopped node's state by executing its whole ledger, and lift a halt if the result matches (P22).

Blocks and the vote journal are never changed, so a resync cannot cause double signing. Only the state store is derived
data, and only it is replaced. The new store is built next to the old one, and takes its place once every root in every
header, including the disputed one, has been reproduced. After a crash, run the resync again.

Pruned blocks cannot be executed. In that case execution starts from the node's own last checkpoint, after verifying it
against the chain like another member's snapshot, and the log lines are carried over from the old store.
"""

import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from tempfile import TemporaryFile

from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.consensus.certificates import check_certificate
from p2pledger.consensus.journal import ForkRecord, HaltRecord
from p2pledger.consensus.messages import Certificate
from p2pledger.engine.epochs import load_epoch_configs
from p2pledger.engine.executor import Executor, RootMismatch
from p2pledger.engine.lines.gaps import GapCount
from p2pledger.engine.lines.store import VERIFIED
from p2pledger.engine.ports import LiftHalt, PutJournal
from p2pledger.execution.contract import Rulebook
from p2pledger.execution.logs import LogFormat
from p2pledger.home.home import Home
from p2pledger.home.home_lock import exclusive_lock
from p2pledger.home.paths import exists
from p2pledger.node.chain_recovery.state_handover import first_flush
from p2pledger.node.home.damage import described, page_damage, require_sound_ledger, require_sound_state
from p2pledger.node.home.ledger import open_ledger
from p2pledger.node.maintenance import snapshot as snapshots
from p2pledger.node.maintenance.line_files import log_format_in
from p2pledger.node.maintenance.line_repair import count_lacking, keep_own_lines
from p2pledger.node.storage.audit import audit_state
from p2pledger.node.storage.ledger import LmdbLedgerStore
from p2pledger.node.storage.state_store import LINES, LmdbStateStore, finish_replacing, replace_store
from p2pledger.primitives.errors import ConfigError, InvalidInput, ProofError, StoreError, Unavailable, UnusableStore
from p2pledger.primitives.ids import BlockHash, Height
from p2pledger.state.tree import root

Progress = Callable[[str, int, int], None]
"""A progress callback: (activity, heights done, total heights)."""


@dataclass(frozen=True, slots=True)
class VerifiedState:
    """A summary of a state store that has been verified against the chain."""

    height: Height
    """The last height executed: the ledger's tip."""
    checkpoint: Height
    """The height stored in the state store. The node executes later blocks again when it starts."""
    proven: Height
    """Every block up to this height is covered by a verified commit certificate."""
    keys: int
    missing_lines: int = 0
    """The number of log lines that are absent or damaged. A running node fetches them from its peers."""
    lost_lines: int = 0
    """The number of further lines that are absent, and that the operator has accepted as lost."""


def halt_mark(ledger: LmdbLedgerStore) -> HaltRecord | None:
    """Return the vote journal's record that this node has halted itself, or None if it has not."""
    return next((record for record in ledger.journal() if isinstance(record, HaltRecord)), None)


def has_fork(ledger: LmdbLedgerStore) -> bool:
    """Return whether the journal proves that more than f validators are Byzantine (P7).

    Release 0.1.0 halted on weaker evidence and kept no proof. If there really was a fork, this version finds it again.
    """
    return any(isinstance(record, ForkRecord) for record in ledger.journal())


class StoppedNode:
    """The stores of a stopped node, opened under its home's lock."""

    def __init__(self, home: Home, ledger: LmdbLedgerStore, rules: Rulebook) -> None:
        self._home = home
        self._ledger = ledger
        self._rules = rules
        self._map_size = home.map_size
        self._fresh = home.state.with_name(home.state.name + ".resync")
        self.tip = ledger.tip()
        self.halt = halt_mark(ledger)

    def damage(self) -> str | None:
        """Check the whole state store against its own Merkle tree. Return a description of the damage, or None."""
        if not exists(self._home.state):
            return "there is no state store"
        if pages := page_damage(self._home.state):
            return described(self._home.state, pages)
        try:
            state = LmdbStateStore(self._home.state, self._home.founding.chain, self._map_size)
        except (StoreError, ConfigError) as error:
            return str(error)
        try:
            if state.is_new:
                return "the state store is empty"
            _audit(state)
            with state.snapshot() as snapshot:
                is_verified = snapshot.lines.get(VERIFIED) is not None
            if is_verified and (missing := self._lacking(state).missing):
                return f"{missing} log lines do not match the heads of their logs"
        except StoreError as error:
            return str(error)
        finally:
            state.close()
        return None

    @property
    def _logs(self) -> LogFormat | None:
        return log_format_in(self._home.founding, load_epoch_configs(self._home.founding, self._ledger).newest.rules)

    def _lacking(self, state: LmdbStateStore) -> GapCount:
        logs = self._logs
        return GapCount() if logs is None else count_lacking(logs, state)

    def prove(self, progress: Progress) -> VerifiedState:
        """Verify that a node can run from these stores, executing blocks up to the ledger's tip.

        Raises RootMismatch or UnusableStore.
        """
        require_sound_state(self._home)
        proven = self._check_ledger(progress)
        with ExitStack() as stack:
            state = LmdbStateStore(self._home.state, self._home.founding.chain, self._map_size)
            stack.callback(state.close)
            keys = _audit(state)
            executor = Executor(load_epoch_configs(self._home.founding, self._ledger), self._rules, self._ledger, state)
            stack.callback(executor.close)
            for header in executor.replay(self.tip):
                progress("executing", header.height, self.tip)
            lacking = self._lacking(state)
            return VerifiedState(self.tip, state.height(), proven, keys, lacking.missing, lacking.lost)

    def rebuild(self, progress: Progress) -> VerifiedState:
        """Execute the ledger again, replace the state store with the result, and lift the halt.

        Raises RootMismatch if execution gives a different root from the chain's; the old state store is then kept and
        the node is marked as halted. Raises UnusableStore for a damaged ledger or a halt of another kind, and
        ConfigError if blocks were pruned and this node's own checkpoint cannot replace them.
        """
        self._check_halt()
        shutil.rmtree(self._fresh, ignore_errors=True)
        proven = self._check_ledger(progress)
        try:
            rebuilt = self._execute(proven, progress)
            replace_store(self._home.state, self._fresh)
        except RootMismatch as error:
            self._ledger.apply([PutJournal(HaltRecord(str(error), error.header))])
            raise
        finally:
            shutil.rmtree(self._fresh, ignore_errors=True)
        self._ledger.apply([LiftHalt()])
        return rebuilt

    def _check_halt(self) -> None:
        halt = self.halt
        if halt is None:
            return
        if has_fork(self._ledger):
            raise UnusableStore(
                f"this node did not halt over a state mismatch, but because of this: {halt.reason}. More than f "
                "validators have misbehaved; a resync cannot repair that, so the members must decide which history "
                "is valid"
            )
        if halt.disputed is not None and halt.disputed.height > self.tip + 1:
            raise UnusableStore(
                f"the halt disputes header {halt.disputed.height}, but the ledger ends at {self.tip}: the blocks "
                "between them are missing"
            )

    def _check_ledger(self, progress: Progress) -> Height:
        """Verify the ledger's hash chain and certificates, and return the last certified height. Raises
        UnusableStore.
        """
        parent = self._home.founding.header
        proven, charters = parent.height, load_epoch_configs(self._home.founding, self._ledger)
        for height in range(parent.height + 1, self.tip + 1):
            record = self._ledger.block(Height(height))
            if record is None:
                raise UnusableStore(f"block {height} is missing below the tip {self.tip}")
            _follows(record.header, parent.hash)
            if record.certificate is not None:
                _check_decided(record.certificate, record.header, charters)
                proven = Height(height)
            parent = record.header
            progress("checking certificates", height, self.tip)
        return proven

    def _execute(self, proven: Height, progress: Progress) -> VerifiedState:
        founding = self._home.founding
        with ExitStack() as stack:
            fresh = LmdbStateStore(self._fresh, founding.chain, self._map_size)
            stack.callback(fresh.close)
            if self._is_pruned():
                own = self._own_checkpoint()
                fresh.install([own.flush], own.gone)
            else:
                fresh.flush(first_flush(self._rules, self._home))
            executor = Executor(load_epoch_configs(founding, self._ledger), self._rules, self._ledger, fresh)
            stack.callback(executor.close)
            for header in executor.replay(self.tip):
                progress("executing", header.height, self.tip)
            if self.halt is not None and self.halt.disputed is not None:
                self._compare_disputed(executor, self.halt.disputed)
            lacking = keep_own_lines(self._home, self._logs, fresh)
            return VerifiedState(self.tip, fresh.height(), proven, _audit(fresh), lacking.missing, lacking.lost)

    def _is_pruned(self) -> bool:
        """Return whether any block has been pruned by the members or archived by this node."""
        first = self._home.founding.header.height + 1
        if self._ledger.gone() >= first:
            return True
        headers = (
            record.header for height in range(first, self.tip + 1) if (record := self._ledger.block(Height(height)))
        )
        return any(self._ledger.pruned(key) is not None for header in headers for key in header.batches)

    def _own_checkpoint(self) -> snapshots.VerifiedSnapshot:
        """Return the contents of the state store, verified and without log lines. Raises ConfigError."""
        founding = self._home.founding
        try:
            if not exists(self._home.state):
                raise ConfigError("there is no state store")
            if (pages := page_damage(self._home.state)).keys() - {LINES}:
                raise ConfigError(described(self._home.state, pages))
            with TemporaryFile(dir=self._home.data) as file, ExitStack() as stack:
                state = LmdbStateStore(self._home.state, founding.chain, self._map_size)
                stack.callback(state.close)
                snapshots.write(founding, self._ledger, stack.enter_context(state.snapshot()), file, has_lines=False)
                file.seek(0)
                return snapshots.check(founding, file)
        except (ConfigError, ProofError, StoreError, Unavailable) as error:
            raise ConfigError(
                "blocks have been pruned or archived, so the whole ledger cannot be executed, and this node's own "
                f"state cannot be used as a starting point: {error}. Install another member's state with "
                "'p2pledger node snapshot install'"
            ) from error

    def _compare_disputed(self, executor: Executor, disputed: Header) -> None:
        """Check the header that halted the node. It is either the next one, or in the ledger and already checked."""
        if disputed.height == self.tip + 1:
            _follows(disputed, executor.last.hash)
            executor.compare(disputed)
        elif self._ledger.committed_hash(disputed.height) != disputed.hash:
            raise UnusableStore(f"the halt disputes a header {disputed.height} that differs from the one in the ledger")


@contextmanager
def stopped(home: Home, rules: Rulebook) -> Iterator[StoppedNode]:
    """Open a stopped node's stores. Raises ConfigError if the node is running or has no ledger, or StoreError."""
    if not exists(home.ledger):
        raise ConfigError(f"{home.ledger} is missing, so there is nothing to execute; 'p2pledger start' creates it")
    with ExitStack() as stack:
        stack.enter_context(exclusive_lock(home.layout.lock))
        finish_replacing(home.state)
        require_sound_ledger(home)
        ledger = open_ledger(home, may_create=False)
        stack.callback(ledger.close)
        yield StoppedNode(home, ledger, rules)


def _follows(header: Header, parent: BlockHash) -> None:
    if header.parent != parent:
        raise UnusableStore(f"header {header.height} has parent {header.parent.hex()}, not {parent.hex()}")


def _check_decided(certificate: Certificate, header: Header, charters: EpochConfigs) -> None:
    decided = (certificate.kind, certificate.height, certificate.block_hash)
    try:
        if decided != ("commit", header.height, header.hash):
            raise InvalidInput(
                f"its {certificate.kind} certificate is for another block, at height {certificate.height}"
            )
        check_certificate(certificate, charters.chain, charters.of(certificate.epoch).validators)
    except InvalidInput as error:
        raise UnusableStore(f"block {header.height} of the ledger is not what a quorum decided: {error}") from error


def _audit(state: LmdbStateStore) -> int:
    """Check every key of a state store against its Merkle tree, and return the number of keys."""
    with state.snapshot() as snapshot:
        return audit_state(snapshot, root(snapshot.tree))
