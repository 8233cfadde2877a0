"""The signer's port: a client port that only the copies of one node may use.

Any client that proves the node's key may send requests. One of them is active until it disconnects or has been silent
for `silence_s`.
"""

from dataclasses import dataclass, field, replace
from functools import partial

import structlog
import trio

from p2pledger.consensus.messages import statement
from p2pledger.network.clients import ClientServer, ClientSettings, Session
from p2pledger.network.port import Dialect
from p2pledger.network.transport import TLS_TO_SIGNERS
from p2pledger.node.signer.journal_store import SignerStore
from p2pledger.node.signer.wire import (
    FRAME_BYTES_MAX,
    QUESTION,
    AwaitTurn,
    NotSigned,
    SignedReply,
    SignerQuestion,
    SignerReply,
    SignStatements,
    SpeakFor,
    TurnFree,
    VoiceGiven,
)
from p2pledger.primitives.crypto import Ed25519Signer, SigningKey
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey

SILENCE_S = 5.0
"""After this long without a request from the active node, a standby node may take over. The active node calls every
second.
"""
WAIT_S_MAX = 1.0
"""How long the signer holds a standby node's request before the node must ask again, so that each side notices if the
other is gone.
"""
LOOK_S = 0.05
COPY, STRANGER = "copy", "stranger"
SETTINGS = ClientSettings(
    sessions_max=16,
    strangers_max=4,
    in_flight_max=1,
    silence_s=SILENCE_S,
    line_bytes_per_s=1024 * 1024,
    out_bytes_max=2 * FRAME_BYTES_MAX,
    feeds_max=0,
)
SIGNER = Dialect(
    requests=QUESTION,
    questions=QUESTION,
    failure=lambda question, code, words: NotSigned(0 if question is None else question.id, code, words),
    frame_bytes_max=FRAME_BYTES_MAX,
    stranger_frame_bytes_max=1024,
    reply_bytes_max=FRAME_BYTES_MAX,
    place="signer",
    stranger=STRANGER,
    strangers="other keys",
)

log = structlog.get_logger()


@dataclass
class SignerPort:
    """The request handler of a signer."""

    node_key: SigningKey
    certificate: bytes
    key: Ed25519Signer
    """The consensus key."""
    register: SignerStore
    silence_s: float = SILENCE_S
    server: ClientServer = field(init=False)
    _speaker: Session | None = None
    _turn: trio.Lock = field(default_factory=trio.Lock)

    def __post_init__(self) -> None:
        self.server = ClientServer(
            self.node_key,
            self.certificate,
            self.register.notary.chain,
            self._answer,
            self._role_of,
            settings=replace(SETTINGS, silence_s=self.silence_s),
            transport=TLS_TO_SIGNERS,
            dialect=SIGNER,
        )

    def _role_of(self, account: AccountKey) -> str:
        return COPY if bytes(account) == self.node_key.public else STRANGER

    async def _answer(self, session: Session, question: SignerQuestion) -> SignerReply:
        if session.role != COPY:
            raise Rejected(Code.E_ROLE, f"key {session.account.hex()} is not the node key of this signer's validator")
        if isinstance(question, SpeakFor):
            return await self._entrust(session, question)
        if isinstance(question, AwaitTurn):
            await self._wait_for_turn(None)
            return TurnFree(question.id)
        return await self._sign(question)

    async def _wait_for_turn(self, life: bytes | None) -> None:
        notary, sessions = self.register.notary, self.server.sessions
        with trio.move_on_after(WAIT_S_MAX):
            while notary.speaker != life and self._speaker in sessions:
                await trio.sleep(LOOK_S)
        if notary.speaker != life and self._speaker in sessions:
            raise Rejected(Code.E_STATE, "another copy of this node is the active one")

    async def _entrust(self, session: Session, question: SpeakFor) -> SignerReply:
        notary = self.register.notary
        await self._wait_for_turn(question.life)
        self._speaker = session
        if notary.speaker == question.life:
            return VoiceGiven(question.id, None, self.register.floor.lost)
        async with self._turn:
            journal = notary.set_active_run(question.life)
            await trio.to_thread.run_sync(partial(self.register.keep, {}))
        log.info("speaker_changed", life=question.life, height=notary.facts.tip)
        return VoiceGiven(question.id, journal, self.register.floor.lost)

    async def _sign(self, question: SignStatements) -> SignerReply:
        notary = self.register.notary
        async with self._turn:
            changed = notary.take(question.life, question.settled, question.certificate, question.records)
            await trio.to_thread.run_sync(partial(self.register.keep, changed))  # P19: durable before signing
            signatures = (
                self.key.sign(statement(notary.chain, message)) if notary.holds(message) else None
                for message in question.messages
            )
            return SignedReply(question.id, tuple(signatures))
