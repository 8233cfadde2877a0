"""A node's connection to its remote signer."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import TypeVar

from p2pledger.network.connection import authenticated, refusal
from p2pledger.network.conversation import Conversation
from p2pledger.network.transport import TLS_TO_SIGNERS
from p2pledger.node.signer.wire import FRAME_BYTES_MAX, REPLY, NotSigned, SignerQuestion, SignerReply
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import InvalidInput, PeerFault
from p2pledger.primitives.ids import ChainId, NodeId

R = TypeVar("R", bound=SignerReply)

ANSWER_S_MAX = 3.0
"""The timeout for the signer's reply. It is shorter than the silence after which the signer lets a standby node take
over.
"""


@asynccontextmanager
async def open_signer(host: str, port: int, node_key: SigningKey, chain: ChainId) -> "AsyncIterator[SignerConnection]":
    """Connect to the signer. Both sides authenticate with the same node key.

    Raises Unavailable if the signer is unreachable, PeerFault if another key answers, or Rejected.
    """
    where, node = f"the signer at {host}" + (f":{port}" if port else ""), NodeId(node_key.public)
    async with authenticated(where, host, port, node, node_key, chain, TLS_TO_SIGNERS) as (stream, _, _):
        yield SignerConnection(Conversation(where, node, stream, FRAME_BYTES_MAX, ANSWER_S_MAX))


class SignerConnection:
    """An open connection to a signer, for use by one task at a time. Create it with `open_signer`."""

    def __init__(self, conversation: Conversation) -> None:
        self._conversation = conversation

    async def ask(self, question: SignerQuestion, kind: type[R]) -> R:
        """Send a request and return its reply of type `kind`.

        Raises Rejected for a refusal, Unavailable, or PeerFault for an invalid reply.
        """
        talk = self._conversation
        try:
            answer = decode(REPLY, await talk.ask(encode(question)), FRAME_BYTES_MAX)
        except InvalidInput as error:
            raise PeerFault(talk.server, str(error)) from error
        if isinstance(answer, NotSigned):
            raise refusal(talk.where, answer.code, answer.detail)
        if not isinstance(answer, kind) or answer.id != question.id:
            raise PeerFault(talk.server, f"answered {type(question).__name__} with {type(answer).__name__}")
        return answer
