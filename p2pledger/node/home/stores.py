"""Open a home's stores for its node, or check them without changing anything."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from p2pledger.consensus.journal import ClosedRecord, ViewRecord
from p2pledger.engine.executor import check_not_ahead
from p2pledger.engine.ports import LedgerStore, StateStore
from p2pledger.engine.statesync.install import install_staged_state
from p2pledger.home.files import check_data_folder, make_folder
from p2pledger.home.home import Home
from p2pledger.home.home_lock import SECOND_DAEMON, exclusive_lock
from p2pledger.home.paths import exists
from p2pledger.node.application import rules_of
from p2pledger.node.chain_recovery.state_handover import first_flush
from p2pledger.node.fork_evidence import HaltedOnFork, export_fork_evidence
from p2pledger.node.home.disk_space import require_room
from p2pledger.node.home.ledger import is_new, open_ledger
from p2pledger.node.maintenance.resync import halt_mark, has_fork
from p2pledger.node.storage.environment import LOST_JOURNAL
from p2pledger.node.storage.ledger import LmdbLedgerStore
from p2pledger.node.storage.sign_floor import SignFloor
from p2pledger.node.storage.staging import LmdbStagingStore
from p2pledger.node.storage.state_store import LmdbStateStore, finish_replacing
from p2pledger.primitives.errors import ConfigError, UnusableStore
from p2pledger.primitives.ids import Height

if TYPE_CHECKING:
    from p2pledger.node.home.key_stores import KeyStores

ELSEWHERE = bytes(16)
"""The value that the sign floor stores instead of a vote journal's identity when a remote signer keeps the journal."""


@dataclass(frozen=True, slots=True)
class Stores:
    """All of a node's persistent data."""

    ledger: LedgerStore
    state: StateStore
    floor: SignFloor
    keys: "KeyStores | None"
    """The health application's stores, or None if the chain runs another application."""
    settle: Callable[[], None]
    """Called last in a clean shutdown, to leave the state store in a form that release 0.1.0 can read."""
    staging: LmdbStagingStore
    has_promised: bool = False
    """Whether the ledger is marked as ready to leave protocol version 1, so that release 0.1.0 refuses to
    open it (A2).
    """


@contextmanager
def opened_stores(home: Home, accept_resign_risk: bool = False) -> Iterator[Stores]:
    """Open the stores under the home directory's exclusive lock, and check the ledger against the sign floor.

    On a first start, or with `accept_resign_risk`, the check is skipped and the sign floor is bound to this ledger
    instead. Raises ConfigError or StoreError.
    """
    with ExitStack() as stack:
        stack.enter_context(exclusive_lock(home.layout.lock, SECOND_DAEMON))
        check_data_folder(home.data)
        try:
            stores = _open_stores(home, accept_resign_risk, stack)
        except OSError as error:
            raise ConfigError(f"{error.filename or home.data}: {error.strerror or error}") from error
        yield stores


def _open_stores(home: Home, accept_resign_risk: bool, stack: ExitStack) -> Stores:
    home.require_node()
    rules = rules_of(home)
    make_folder(home.data)
    floor = SignFloor(home.layout.sign_floor)
    _check_not_closed(floor.closed is not None)
    require_room(home)
    has_signer = bool(home.config.signer.at)
    ledger = _ledger(home, may_create=not floor.exists or accept_resign_risk or has_signer)
    stack.callback(ledger.close)
    _check_not_closed(closing_mark(ledger) is not None)
    export_fork_evidence(home, ledger)
    _check_not_halted(home, ledger)
    ledger.start_log()  # First: a killed process may have left a last entry that is readable but not yet durable.
    finish_replacing(home.state)
    state = _state(home)
    stack.callback(state.close)
    if state.is_new:
        state.flush(first_flush(rules, home))
    if has_signer:  # The signer's journal is the one that counts, so the key must never sign with this one alone (P25).
        floor.adopt(ELSEWHERE, ledger.tip(), _view_record(ledger))
    elif (not floor.exists and is_new(home, ledger)) or accept_resign_risk:
        floor.adopt(ledger.identity, ledger.tip(), _view_record(ledger))
    else:
        floor.check(ledger.identity, ledger.tip(), _view_record(ledger))
    staging = _staging_store(home)
    stack.callback(staging.close)
    install_staged_state(staging, ledger, state)
    if state.is_torn:
        raise UnusableStore(
            f"state sync was interrupted while writing {home.state}, and the rest of the downloaded state is missing "
            f"or damaged. {_INSTALL_SNAPSHOT}"
        )
    return Stores(ledger, state, floor, _key_stores(home, stack), state.settle, staging, ledger.has_promised)


def _key_stores(home: Home, stack: ExitStack) -> "KeyStores | None":
    if home.founding.application:
        return None
    from p2pledger.node.home.key_stores import open_key_stores

    return open_key_stores(home, stack)


def check_stores(home: Home) -> None:
    """Run the checks of `opened_stores` without changing anything. This is safe while the node runs or starts.

    The sign floor and the state are read before the ledger, so a growing ledger never appears to be behind them. Raises
    ConfigError or StoreError.
    """
    rules_of(home)
    check_data_folder(home.data)
    require_room(home)
    floor, executed = SignFloor(home.layout.sign_floor), Height(0)
    _check_not_closed(floor.closed is not None)
    if _store_exists(home.state):
        with closing(_state(home)) as state:
            executed = state.height()
    if floor.exists or _store_exists(home.ledger):
        with closing(_ledger(home, may_create=False)) as ledger:
            _check_not_halted(home, ledger)
            if (floor.exists or not is_new(home, ledger)) and not home.config.signer.at:
                floor.check(ledger.identity, ledger.tip(), _view_record(ledger))
            check_not_ahead(executed, ledger.tip())
    if _store_exists(home.releases):
        from p2pledger.node.home.key_stores import open_release_log

        open_release_log(home).close()


def promise(home: Home) -> None:
    """Mark a stopped node's ledger so that release 0.1.0 can never vote with it again (A2).

    Raises ConfigError or StoreError.
    """
    if not _store_exists(home.ledger):
        raise ConfigError(f"{home.ledger} is missing: start the node once, and let it catch up")
    with ExitStack() as stack:
        try:
            stack.enter_context(exclusive_lock(home.layout.lock))
        except ConfigError as error:
            raise ConfigError(f"stop the node first: {error}") from error
        stack.enter_context(closing(_ledger(home, may_create=False))).promise()


def has_promised(home: Home) -> bool:
    """Return whether the ledger is marked so that release 0.1.0 cannot vote with it (see `promise`).

    The node may be running. Raises ConfigError or StoreError.
    """
    if not _store_exists(home.ledger):
        return False
    with closing(_ledger(home, may_create=False)) as ledger:
        return ledger.has_promised


_INSTALL_SNAPSHOT = "Install another member's state with 'p2pledger node snapshot install'"


def _ledger(home: Home, may_create: bool) -> LmdbLedgerStore:
    try:
        return open_ledger(home, may_create)
    except UnusableStore as error:
        raise UnusableStore(
            f"{error}. Move {home.ledger} away; the node then counts as having lost its vote journal. {LOST_JOURNAL}"
        ) from error


def _state(home: Home) -> LmdbStateStore:
    try:
        return LmdbStateStore(home.state, home.founding.chain, home.map_size)
    except UnusableStore as error:
        raise UnusableStore(
            f"{error}. Rebuild the state store with 'p2pledger node resync --home {home.layout.root}'"
        ) from error


def _staging_store(home: Home) -> LmdbStagingStore:
    try:
        return LmdbStagingStore(home.taken, home.founding.chain, home.map_size)
    except UnusableStore as error:
        raise UnusableStore(
            f"{error}. Remove {home.taken}; the node will download the state from its peers again"
        ) from error


def _store_exists(store: Path) -> bool:
    return exists(store / "data.mdb")


def _view_record(ledger: LmdbLedgerStore) -> ViewRecord | None:
    return next((record for record in ledger.journal() if isinstance(record, ViewRecord)), None)


def closing_mark(ledger: LedgerStore) -> ClosedRecord | None:
    """Return the vote journal's record that this validator has permanently stopped voting on its chain, or None."""
    return next((record for record in ledger.journal() if isinstance(record, ClosedRecord)), None)


def _check_not_closed(has_closed: bool) -> None:
    if has_closed:
        raise ConfigError(
            "this member has permanently closed this chain because too few validators were left, so its node cannot "
            "run on it again. Install the recovered chain with 'p2pledger chain recover install'"
        )


def _check_not_halted(home: Home, ledger: LmdbLedgerStore) -> None:
    """Raise ConfigError if the node has halted itself. A restart would only halt again, so a person must act (P22)."""
    halt = halt_mark(ledger)
    if halt is None:
        return
    if has_fork(ledger):
        raise HaltedOnFork(home, halt.reason)
    raise ConfigError(
        f"this node halted itself and stays halted: {halt.reason}; run 'p2pledger node resync --home "
        f"{home.layout.root}' to find out whether it can run again"
    )
