"""Vote through a remote signer that several copies of this node share, and fail over between the copies (P25).

The signer alone decides which copy is active. While the signer is unreachable, the node follows the chain and serves
its clients, but does not vote. Votes that could not be signed are requested again by retransmission (P16).
"""

from dataclasses import dataclass, field
from functools import partial

import structlog
import trio

from p2pledger.consensus.journal import KeyJournal
from p2pledger.consensus.messages import Message, Signed
from p2pledger.engine.engine import Engine
from p2pledger.engine.events import FromPeer, OwnSigned
from p2pledger.engine.messages import Certified
from p2pledger.engine.ports import LedgerStore, TakeJournal
from p2pledger.home.config import Address
from p2pledger.network.peers import PeerLinks
from p2pledger.node.driver import Driver
from p2pledger.node.signer.connection import SignerConnection, open_signer
from p2pledger.node.signer.journal_updates import JournalUpdates
from p2pledger.node.signer.port import SILENCE_S
from p2pledger.node.signer.wire import MESSAGES_MAX, SignedReply, SpeakFor, VoiceGiven
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, PeerFault, Rejected, Superseded, Unavailable
from p2pledger.primitives.ids import Bytes16

BEAT_S = 1.0
"""How often the active copy contacts the signer when it has nothing to sign."""
RETRY_S = 0.2

log = structlog.get_logger()


@dataclass
class SignerClient:
    """The client of the remote signer, for one run of the node."""

    at: Address
    node_key: SigningKey
    engine: Engine
    ledger: LedgerStore
    links: PeerLinks
    life: Bytes16
    waits_elsewhere: bool = False
    """Whether this copy of the node runs as an observer while it is on standby. If so, it must restart to switch from
    active to standby (`node/standby/follower.py`).
    """
    driver: Driver = field(init=False)
    is_active_copy: bool = False
    """Whether the remote signer has made this copy of the node the active one and, as far as we know, has not chosen
    another copy since.
    """
    is_heard: bool = False
    """Whether the signer answers."""
    _wanted: list[Message] = field(default_factory=list)
    _wake: trio.Event = field(default_factory=trio.Event)
    _updates: JournalUpdates = field(init=False)
    _lost_s: float = 0.0
    """When contact with the signer was lost."""
    _asked: int = 0
    _reason: str = ""

    def failure(self) -> str:
        """Return why the signer does not answer, or an empty string if it does."""
        return "" if self.is_heard else self._reason or "it has not answered yet"

    def sign(self, message: Message) -> None:
        """Ask the signer to sign a message. The driver receives the signature later, as an event."""
        if self.is_heard:
            self._wanted.append(message)
            self._wake.set()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Wait until this copy is the active one, report the task as started, and then have its votes signed.

        Raises Superseded when another copy takes over.
        """
        while True:
            try:
                async with open_signer(self.at.host, self.at.port, self.node_key, self.engine.chain) as signer:
                    await self._run_session(signer, task_status)
            except (Unavailable, PeerFault) as error:
                self._note(str(error))
            except Rejected as error:
                if (self.is_active_copy or self.waits_elsewhere) and error.code == Code.E_STATE:
                    raise _superseded() from error
                self._note(error.detail)
            if self.is_heard:
                self._lost_s = trio.current_time()
            self.is_heard = self.links.is_calling = False
            if self.waits_elsewhere and self.is_active_copy and trio.current_time() - self._lost_s > SILENCE_S:
                # Peers that dialled us would keep those links and never hear the copy that may be active by now.
                raise Superseded("the signer cannot be reached, so this copy of the node returns to standby")
            await trio.sleep(RETRY_S)

    def _note(self, reason: str) -> None:
        if reason != self._reason:
            self._reason = reason
            log.warning("signer_away" if self.is_active_copy else "standing_by", reason=reason)

    async def _run_session(self, signer: SignerConnection, task_status: trio.TaskStatus[None]) -> None:
        await self._ask_for_turn(signer)
        self._updates, self._wanted, self._reason = JournalUpdates(self.life, self.ledger), [], ""
        self.is_heard = self.links.is_calling = True
        if not self.is_active_copy:
            self.is_active_copy = True
            log.info("speaks_for_its_key", height=self.ledger.tip())
            task_status.started()
        while True:
            with trio.move_on_after(BEAT_S):
                await self._wake.wait()
            self._wake = trio.Event()
            if self._wanted:
                await self._have_signed(signer)
            else:
                await self._ask_for_turn(signer)

    async def _ask_for_turn(self, signer: SignerConnection) -> None:
        given = await signer.ask(SpeakFor(self._next(), self.life), VoiceGiven)
        if self.is_active_copy and given.journal is not None:
            raise _superseded()
        if not self.is_active_copy:
            self.engine.replica.recall(given.lost, None)
        if given.journal is not None:
            await self._take_over_journal(given.journal)

    async def _take_over_journal(self, journal: KeyJournal) -> None:
        """Take over the key's vote journal from the signer, as if recovering from a crash. The engine has
        not started.
        """
        await trio.to_thread.run_sync(partial(self.ledger.apply, [TakeJournal(journal.records)]))
        self.engine.replica.recovery.settled = journal.settled
        if journal.certificate is not None:  # no other node may have this certificate
            self.driver.post(FromPeer(self.engine.me, encode(Certified(journal.certificate))))

    async def _have_signed(self, signer: SignerConnection) -> None:
        messages, self._wanted = self._wanted[:MESSAGES_MAX], self._wanted[MESSAGES_MAX:]
        if self._wanted:
            self._wake.set()
        answer = await signer.ask(self._updates.about(self._next(), messages), SignedReply)
        for message, signature in zip(messages, answer.signatures, strict=True):
            if signature is not None:
                self.driver.post(OwnSigned(Signed(message, signature)))

    def _next(self) -> int:
        self._asked += 1
        return self._asked


def _superseded() -> Superseded:
    log.warning("another_copy_speaks")
    return Superseded("another copy of this node is now the active one")
