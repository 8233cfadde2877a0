"""What a node knows of its chain's epochs, from its own ledger (P17, P18)."""

from collections.abc import Callable, Iterator

from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import Charter, Charters, NextCharter
from p2pledger.chain.genesis import Founding
from p2pledger.consensus.ballots import NO_END
from p2pledger.consensus.events import LastHeightKnown
from p2pledger.consensus.journal import ViewRecord
from p2pledger.consensus.messages import Certificate
from p2pledger.consensus.replica import Replica
from p2pledger.engine.events import EngineEffect, Write
from p2pledger.engine.executor import Executor
from p2pledger.engine.ports import KeepCharter, LedgerStore, LedgerWrite, PutJournal
from p2pledger.engine.proposer import Tell
from p2pledger.primitives.errors import InvalidInput, UnusableStore
from p2pledger.primitives.ids import Epoch, Height, View


def charters_of(founding: Founding, ledger: LedgerStore) -> Charters:
    """Those of all epochs that this ledger has reached."""
    later: list[Charter] = []
    for following in ledger.charters():
        last = ledger.block(Height(following.first - 1))
        if last is None:
            raise UnusableStore(f"ledger has a charter from height {following.first} on, but not the block before it")
        try:
            later.append(following.after(last.header))
        except InvalidInput as error:
            raise UnusableStore(f"ledger has a charter that is not the chain's: {error}") from error
    return Charters(founding, later)


class Ending:
    """Watches what is executed for the end of the present epoch."""

    def __init__(self, charters: Charters, executor: Executor) -> None:
        self._charters = charters
        self._executor = executor
        self._entered: Charter | None = None

    @property
    def last(self) -> Height:
        """The last height of the present epoch, as far as is known."""
        following = self._executor.next_charter
        return NO_END if following is None else Height(following.first - 1)

    def look_ahead(self, header: Header, replica: Replica, tell: Tell) -> Iterator[EngineEffect]:
        """This block was executed and is being appended. The replica hears of an end before it might vote above it."""
        following = self._executor.next_charter
        if following is None:
            return
        if self.last != replica.ballots.last:
            yield from tell(LastHeightKnown(self.last))
        if self.last == header.height:
            yield from self._end(following, header)

    def missed(self, tip: Header, convene: Callable[[Charter], None]) -> Iterator[EngineEffect]:
        """At a start: the epoch's last block was committed by an older program, which did not know what follows."""
        following = self._executor.next_charter
        if following is not None and self.last == tip.height:
            yield from self._end(following, tip)
            entered = self.take()
            assert entered is not None
            convene(entered)

    def _end(self, following: NextCharter, last: Header) -> Iterator[EngineEffect]:
        self._entered = following.after(last)
        self._charters.add(self._entered)
        yield from map(Write, entering(following, last))

    def take(self) -> Charter | None:
        """The charter of an epoch that begins now; once."""
        entered, self._entered = self._entered, None
        return entered


def entering(following: NextCharter, last: Header) -> list[LedgerWrite]:
    """What is written with the last block of an epoch, however that came: the journal must never lag behind it."""
    view = ViewRecord(following.epoch, View(0), True, *following.after(last).base, None)
    return [KeepCharter(following), PutJournal(view)]


def end_of(epoch: Epoch, charters: Charters, ledger: LedgerStore) -> Certificate | None:
    """What brings a member that still speaks in an earlier epoch to its end: there it sees for itself what follows."""
    last = ledger.block(charters.of(Epoch(epoch + 1)).boundary.height)
    return None if last is None else last.certificate
