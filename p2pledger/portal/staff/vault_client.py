"""Send requests to a custodian's vault service on behalf of a reader whose key is in a browser."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import TypeVar

from p2pledger.health.wire.api import Hello, InNameOf
from p2pledger.moved import names_of
from p2pledger.network.connection import AccountMultiplexer, authenticated, refusal
from p2pledger.network.conversation import Conversation
from p2pledger.network.transport import TLS_TO_VAULTS
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import PeerFault
from p2pledger.primitives.ids import ChainId
from p2pledger.records.wire.connection import ANSWER_S_MAX, VaultAddress
from p2pledger.records.wire.wire import ANSWER, MEMBER_FRAME_BYTES_MAX, Answer, Failed, Question

R = TypeVar("R", bound=Answer)


@dataclass(frozen=True, slots=True)
class VaultSession:
    """One session with a vault service, authenticated as one of its gateways or partners."""

    address: VaultAddress
    multiplexer: AccountMultiplexer
    """Holds the vault's challenge, which the reader's browser signs."""
    conversation: Conversation

    async def ask(self, request: Question, kind: type[R], reader: Hello | None = None) -> R:
        """Send a request and return its reply, in the name of `reader` if given.

        Raises as `VaultConnection.ask` does.
        """
        body = encode(request)
        data = await self.conversation.ask(body if reader is None else encode(InNameOf(reader, body)))
        answer: Answer = decode(ANSWER, data, MEMBER_FRAME_BYTES_MAX)
        if isinstance(answer, Failed):
            raise refusal(str(self.address), answer.code, answer.detail)
        if not isinstance(answer, kind):
            raise PeerFault(self.address.node, f"answered {type(request).__name__} with {type(answer).__name__}")
        return answer


@asynccontextmanager
async def open_vault_session(address: VaultAddress, key: SigningKey, chain: ChainId) -> AsyncIterator[VaultSession]:
    """Open a session with a vault service. Raises as `open_vault` does."""
    where, node = str(address), address.node
    async with authenticated(where, address.host, address.port, node, key, chain, TLS_TO_VAULTS) as (
        stream,
        _,
        multiplexer,
    ):
        yield VaultSession(
            address, multiplexer, Conversation(where, node, stream, MEMBER_FRAME_BYTES_MAX, ANSWER_S_MAX)
        )


__getattr__ = names_of(__name__)
