"""Track the chain's epochs from the node's own ledger, and detect when the current epoch ends (P17, P18)."""

from collections.abc import Callable, Iterator

from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochConfig, EpochConfigs, NextEpochConfig
from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.consensus.ballots import NO_END
from p2pledger.consensus.events import LastHeightKnown
from p2pledger.consensus.journal import ViewRecord
from p2pledger.consensus.messages import Certificate
from p2pledger.consensus.replica import Replica
from p2pledger.engine.events import EngineEffect, Write
from p2pledger.engine.executor import Executor
from p2pledger.engine.ports import KeepCharter, LedgerStore, LedgerWrite, PutJournal
from p2pledger.engine.proposer import Tell
from p2pledger.moved import names_of
from p2pledger.primitives.errors import InvalidInput, UnusableStore
from p2pledger.primitives.ids import Epoch, Height, View


def load_epoch_configs(founding: VerifiedGenesis, ledger: LedgerStore) -> EpochConfigs:
    """Load the configurations of all epochs that a ledger has reached."""
    later: list[EpochConfig] = []
    for following in ledger.charters():
        last = ledger.block(Height(following.first - 1))
        if last is None:
            raise UnusableStore(
                f"ledger has an epoch configuration from height {following.first} on, but not the block before it"
            )
        try:
            later.append(following.after(last.header))
        except InvalidInput as error:
            raise UnusableStore(f"ledger has an epoch configuration that does not match the chain: {error}") from error
    return EpochConfigs(founding, later)


class EpochEndWatcher:
    """Watches executed blocks for the end of the current epoch."""

    def __init__(self, charters: EpochConfigs, executor: Executor) -> None:
        self._charters = charters
        self._executor = executor
        self._entered: EpochConfig | None = None

    @property
    def last(self) -> Height:
        """The last height of the current epoch, or `NO_END` if that is not known yet."""
        following = self._executor.next_charter
        return NO_END if following is None else Height(following.first - 1)

    def check_epoch_end(self, header: Header, replica: Replica, tell: Tell) -> Iterator[EngineEffect]:
        """Check a block that was just executed, and tell the replica where the epoch ends before it can
        vote past it.
        """
        following = self._executor.next_charter
        if following is None:
            return
        if self.last != replica.ballots.last:
            yield from tell(LastHeightKnown(self.last))
        if self.last == header.height:
            yield from self._end(following, header)

    def missed(self, tip: Header, convene: Callable[[EpochConfig], None]) -> Iterator[EngineEffect]:
        """At startup, enter the next epoch if an older release committed the last block without knowing
        what follows.
        """
        following = self._executor.next_charter
        if following is not None and self.last == tip.height:
            yield from self._end(following, tip)
            entered = self.take()
            assert entered is not None
            convene(entered)

    def _end(self, following: NextEpochConfig, last: Header) -> Iterator[EngineEffect]:
        self._entered = following.after(last)
        self._charters.add(self._entered)
        yield from map(Write, entering(following, last))

    def take(self) -> EpochConfig | None:
        """Return the configuration of an epoch that has just begun, or None.

        Each configuration is returned only once.
        """
        entered, self._entered = self._entered, None
        return entered


def entering(following: NextEpochConfig, last: Header) -> list[LedgerWrite]:
    """Return the writes that must accompany an epoch's last block, so that the journal never lags behind the ledger."""
    view = ViewRecord(following.epoch, View(0), True, *following.after(last).base, None)
    return [KeepCharter(following), PutJournal(view)]


def end_of(epoch: Epoch, charters: EpochConfigs, ledger: LedgerStore) -> Certificate | None:
    """Return the certificate of an epoch's last block. A peer still in that epoch needs it to reach the next one."""
    last = ledger.block(charters.of(Epoch(epoch + 1)).boundary.height)
    return None if last is None else last.certificate


__getattr__ = names_of(__name__)
