"""Connect to the client port of a node, vault or signer with a pinned key, and authenticate."""

import re
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, field

import trio

from p2pledger.moved import names_of
from p2pledger.network.accounts import ACCOUNTS_MAX
from p2pledger.network.authentication import make_hello
from p2pledger.network.client_version import declaring_nonce
from p2pledger.network.frame import Tag, encode_frame
from p2pledger.network.ledger_api import Challenge, Failure, Hello, InNameOf, Welcome
from p2pledger.network.pending_connections import MeteredStream, receive_first
from p2pledger.network.tls import tls_reason
from p2pledger.network.transport import Transport
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, InvalidInput, PeerFault, Rejected, Unavailable
from p2pledger.primitives.ids import ChainId, NodeId

CONNECT_S_MAX = 10.0
STREAM_ENDS = (OSError, trio.BrokenResourceError, trio.ClosedResourceError)
_ACCOUNT_FULL = re.compile(r"\baccount\b.* sessions\b")
"""Matches the refusal of an account's session over the limit. Released nodes give it no code of its own."""


class AccountSessionsFull(Unavailable):
    """The account already has as many sessions as the server allows."""


@dataclass(slots=True)
class AccountMultiplexer:
    """Wraps requests so that one session can make them on behalf of other accounts whose keys we hold."""

    server: NodeId
    challenge: Challenge
    nonce: bytes
    """The client's nonce for this session."""
    _hellos: dict[bytes, Hello] = field(default_factory=dict)

    def in_name_of(self, account: SigningKey, question: bytes) -> bytes:
        """Return the encoded InNameOf that makes the encoded request `question` on behalf of `account`."""
        hello = self._hellos.get(account.public)
        if hello is None:
            if len(self._hellos) >= ACCOUNTS_MAX:
                self._hellos.clear()
            hello = self._hellos[account.public] = make_hello(self.challenge, self.server, account, self.nonce)
        return encode(InNameOf(hello, question))


@asynccontextmanager
async def authenticated(
    where: str, host: str, port: int, server: NodeId, account: SigningKey, chain: ChainId, transport: Transport
) -> AsyncIterator[tuple[trio.abc.Stream, str, AccountMultiplexer]]:
    """Connect to a client port and authenticate.

    Yields the stream, the role that the server reports for `account`, and an `AccountMultiplexer` for further accounts.
    Raises Unavailable if the server is unreachable or full, PeerFault if a different key or chain answers, and Rejected
    if the server refuses the account's signature.
    """
    with _translating_errors(server, where), trio.fail_after(CONNECT_S_MAX):
        metered = MeteredStream(await transport.connect(host, port))
    secured = transport.to_client_port(metered, server)
    try:
        with _translating_errors(server, where), trio.fail_after(CONNECT_S_MAX):
            await secured.handshake()
            nonce = declaring_nonce(transport.random_bytes(32))
            role, challenge = await _authenticate(where, secured.stream, server, account, chain, nonce)
        metered.trust()
        yield secured.stream, role, AccountMultiplexer(server, challenge, nonce)
    finally:
        await trio.aclose_forcefully(secured.stream)


@contextmanager
def _translating_errors(server: NodeId, where: str) -> Iterator[None]:
    """Translate errors: Unavailable if the server is unreachable, PeerFault if it violates the protocol."""
    try:
        yield
    except trio.TooSlowError as error:
        raise Unavailable(f"{where}: no answer within {CONNECT_S_MAX:g} s") from error
    except STREAM_ENDS as error:
        raise Unavailable(f"{where}: {tls_reason(error)}") from error
    except InvalidInput as error:
        if isinstance(error, Rejected):
            raise
        raise PeerFault(server, str(error)) from error


async def _authenticate(
    where: str, stream: trio.abc.Stream, server: NodeId, account: SigningKey, chain: ChainId, nonce: bytes
) -> tuple[str, Challenge]:
    challenge = decode(Challenge, await receive_first(stream, Tag.HELLO), limits.HANDSHAKE_BYTES_MAX)
    if challenge.chain != chain:
        raise PeerFault(server, f"belongs to chain {challenge.chain.hex()}, expected {chain.hex()}")
    hello = make_hello(challenge, server, account, nonce)
    await stream.send_all(encode_frame(encode(hello), Tag.HELLO))
    answer: Welcome | Failure = decode(
        Welcome | Failure,  # type: ignore[arg-type]
        await receive_first(stream, Tag.HELLO),
        limits.HANDSHAKE_BYTES_MAX,
    )
    if isinstance(answer, Failure):
        raise refusal(where, answer.code, answer.detail)
    return answer.role, challenge


def refusal(where: str, number: int, detail: str) -> Rejected | Unavailable:
    """Return the exception for a server's refusal: Unavailable if it is temporary, otherwise Rejected."""
    code = Code(number) if number in Code.__members__.values() else Code.E_INTERNAL
    if code is Code.E_BUSY and _ACCOUNT_FULL.search(detail):
        return AccountSessionsFull(f"{where}: {detail}")
    if code in (Code.E_BUSY, Code.E_UNAVAILABLE):
        return Unavailable(f"{where}: {detail}")
    return Rejected(code, detail)


__getattr__ = names_of(__name__)
