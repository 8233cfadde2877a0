"""A connection to somebody's vault service: its node key pinned, ours proven, one question at a time."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import TypeVar

import trio

from p2pledger.network.connection import Speaker, authenticated, refusal
from p2pledger.network.conversation import Conversation
from p2pledger.network.transport import TLS_TO_VAULTS
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, InvalidInput, PeerFault
from p2pledger.primitives.ids import ChainId, NodeId
from p2pledger.vault.custodian_wire import OfficeQuestion
from p2pledger.vault.wire import ANSWER, MEMBER_FRAME_BYTES_MAX, QUESTION, Answer, Failed, Question

R = TypeVar("R", bound=Answer)

ANSWER_S_MAX = 90.0
"""A vault has a minute to find an answer."""


@dataclass(frozen=True, slots=True)
class VaultAddress:
    """Where a vault service listens, and the node key that must answer there."""

    name: str
    """What people call its organisation."""
    host: str
    port: int
    node: NodeId

    def __str__(self) -> str:
        return f"the vault of {self.name} at {self.host}:{self.port}"


@asynccontextmanager
async def open_vault(address: VaultAddress, key: SigningKey, chain: ChainId) -> "AsyncIterator[VaultConnection]":
    """A connection in the name of `key`: a reader's account key, or a custodian's node key.

    Raises Unavailable where it cannot be reached or is full, PeerFault where another key or chain answers, Rejected
    where it does not accept us.
    """
    where, transport = str(address), TLS_TO_VAULTS
    opened = authenticated(where, address.host, address.port, address.node, key, chain, transport)
    async with opened as (stream, _, speaker):
        yield VaultConnection(address, stream, speaker)


class VaultConnection:
    """Questions to one vault. Made by `open_vault`; of one task at a time."""

    def __init__(self, address: VaultAddress, stream: trio.abc.Stream, speaker: Speaker) -> None:
        self.address = address
        self._speaker = speaker
        self._conversation = Conversation(str(address), address.node, stream, MEMBER_FRAME_BYTES_MAX, ANSWER_S_MAX)

    @property
    def is_open(self) -> bool:
        """Whether another question has a chance."""
        return self._conversation.is_open

    async def ask(self, question: Question, kind: type[R], reader: SigningKey | None = None) -> R:
        """The answer; raises Rejected for what was refused, Unavailable, PeerFault for what is no answer.

        In the name of another `reader` where one is given, which vaults of 0.1.0 refuse as no question. Raises
        InvalidInput for a question that breaks a limit: a vault would hang up on everybody who shares the connection.
        """
        body = encode(question)
        if isinstance(question, OfficeQuestion):  # others carry what we have made ourselves, and megabytes of it
            decode(QUESTION, body, MEMBER_FRAME_BYTES_MAX)
        body = await self._conversation.ask(body if reader is None else self._speaker.in_name_of(reader, body))
        try:
            answer: Answer = decode(ANSWER, body, MEMBER_FRAME_BYTES_MAX)
        except InvalidInput as error:
            self._conversation.is_open = False
            raise PeerFault(self.address.node, str(error)) from error
        if isinstance(answer, Failed):
            self._conversation.is_open = answer.code != Code.E_FORMAT  # after that a vault hangs up
            raise refusal(str(self.address), answer.code, answer.detail)
        if not isinstance(answer, kind):
            raise PeerFault(self.address.node, f"answered {type(question).__name__} with {type(answer).__name__}")
        return answer
