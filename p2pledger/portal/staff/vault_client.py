"""A client of a custodian's vault service that sends requests on behalf of a reader whose key is in a browser."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import TypeVar

from p2pledger.network.api import Hello, InNameOf
from p2pledger.network.connection import AccountMultiplexer, authenticated, refusal
from p2pledger.network.conversation import Conversation
from p2pledger.network.transport import TLS_TO_VAULTS
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import PeerFault
from p2pledger.primitives.ids import ChainId
from p2pledger.vault.connection import ANSWER_S_MAX, VaultAddress
from p2pledger.vault.wire import ANSWER, MEMBER_FRAME_BYTES_MAX, Answer, Failed, Question

R = TypeVar("R", bound=Answer)


@dataclass(frozen=True, slots=True)
class VaultLine:
    """One session, opened as one of the vault's gateways or partners."""

    address: VaultAddress
    speaker: AccountMultiplexer
    """Has the challenge that the reader's browser answers."""
    conversation: Conversation

    async def ask(self, question: Question, kind: type[R], reader: Hello | None = None) -> R:
        """As `VaultConnection.ask`, with the reader's hello in place of its key."""
        body = encode(question)
        data = await self.conversation.ask(body if reader is None else encode(InNameOf(reader, body)))
        answer: Answer = decode(ANSWER, data, MEMBER_FRAME_BYTES_MAX)
        if isinstance(answer, Failed):
            raise refusal(str(self.address), answer.code, answer.detail)
        if not isinstance(answer, kind):
            raise PeerFault(self.address.node, f"answered {type(question).__name__} with {type(answer).__name__}")
        return answer


@asynccontextmanager
async def open_line(address: VaultAddress, key: SigningKey, chain: ChainId) -> AsyncIterator[VaultLine]:
    """Raises as `open_vault` does."""
    where, node = str(address), address.node
    async with authenticated(where, address.host, address.port, node, key, chain, TLS_TO_VAULTS) as (
        stream,
        _,
        speaker,
    ):
        yield VaultLine(address, speaker, Conversation(where, node, stream, MEMBER_FRAME_BYTES_MAX, ANSWER_S_MAX))
