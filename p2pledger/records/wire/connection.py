"""A client connection to a vault service. It pins the service's node key, proves ours, and has one request
in flight.
"""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from typing import TypeVar

import trio

from p2pledger.network.connection import AccountMultiplexer, authenticated, refusal
from p2pledger.network.conversation import Conversation
from p2pledger.network.tracing import call_span
from p2pledger.network.transport import TLS_TO_VAULTS
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, InvalidInput, PeerFault, Unavailable
from p2pledger.primitives.ids import ChainId, NodeId
from p2pledger.records.wire.custodian_wire import CustodianRequest
from p2pledger.records.wire.wire import ANSWER, MEMBER_FRAME_BYTES_MAX, QUESTION, Answer, Failed, Question

R = TypeVar("R", bound=Answer)

ANSWER_S_MAX = 90.0
"""How long to wait for a reply. The vault itself gives up on a request after a minute."""


@dataclass(frozen=True, slots=True)
class VaultAddress:
    """The address of a vault service, and the node key that it must present."""

    name: str
    """The name of its organisation, for messages."""
    host: str
    port: int
    node: NodeId
    fallback: tuple[str, int] | None = None
    """The address that its organisation has published, if that is another one. It is tried when the first fails."""

    def __str__(self) -> str:
        return f"the vault of {self.name} at {self.host}:{self.port}" if self.host else f"the vault of {self.name}"


@asynccontextmanager
async def open_vault(address: VaultAddress, key: SigningKey, chain: ChainId) -> "AsyncIterator[VaultConnection]":
    """Connect and authenticate with `key`, which is a reader's account key or a custodian's node key.

    Raises Unavailable if the vault is unreachable or full, PeerFault if it has another key or chain, and Rejected if it
    does not accept us.
    """
    if not address.host:
        raise Unavailable(f"{address} has no known address: ask that member to run 'p2pledger member publish'")
    async with AsyncExitStack() as stack:

        async def connect(at: VaultAddress) -> VaultConnection:
            opened = authenticated(str(at), at.host, at.port, at.node, key, chain, TLS_TO_VAULTS)
            stream, _, speaker = await stack.enter_async_context(opened)
            return VaultConnection(at, stream, speaker)

        try:
            connection = await connect(address)
        except (Unavailable, PeerFault) as first:
            if address.fallback is None:
                raise
            try:
                connection = await connect(VaultAddress(address.name, *address.fallback, address.node))
            except (Unavailable, PeerFault) as second:
                raise Unavailable(f"{first}; and at its published address, {second}") from second
        yield connection


class VaultConnection:
    """A connection to one vault, created by `open_vault`. Only one task may use it at a time."""

    def __init__(self, address: VaultAddress, stream: trio.abc.Stream, speaker: AccountMultiplexer) -> None:
        self.address = address
        self._speaker = speaker
        self._conversation = Conversation(str(address), address.node, stream, MEMBER_FRAME_BYTES_MAX, ANSWER_S_MAX)

    @property
    def is_open(self) -> bool:
        """Whether the connection can still be used for another request."""
        return self._conversation.is_open

    async def ask(self, question: Question, kind: type[R], reader: SigningKey | None = None) -> R:
        """Send a request and return the reply, which must be of type `kind`.

        With `reader`, the request is made on behalf of that key. Vaults of release 0.1.0 refuse such requests as
        malformed.

        Raises Rejected if the vault refuses, Unavailable if it does not answer, and PeerFault for an invalid reply. A
        request that exceeds a limit raises InvalidInput before it is sent, because the vault would close the connection
        for everybody who shares it.
        """
        body = encode(question)
        if isinstance(question, CustodianRequest):  # Other requests carry only our own data, often megabytes of it.
            decode(QUESTION, body, MEMBER_FRAME_BYTES_MAX)
        with call_span("vault-service"):
            body = await self._conversation.ask(body if reader is None else self._speaker.in_name_of(reader, body))
        try:
            answer: Answer = decode(ANSWER, body, MEMBER_FRAME_BYTES_MAX)
        except InvalidInput as error:
            self._conversation.is_open = False
            raise PeerFault(self.address.node, str(error)) from error
        if isinstance(answer, Failed):
            self._conversation.is_open = answer.code != Code.E_FORMAT  # The vault disconnects after E_FORMAT.
            raise refusal(str(self.address), answer.code, answer.detail)
        if not isinstance(answer, kind):
            raise PeerFault(self.address.node, f"answered {type(question).__name__} with {type(answer).__name__}")
        return answer
