"""Authenticate a client to a node, inside a TLS connection to the node's pinned key.

The client's signature covers the node's key and a nonce from each side, so it is valid for one connection to one node.
A replayed signature has the wrong nonce, and one that a dishonest node relays to another names the wrong node.
"""

from p2pledger.network.ledger_api import Challenge, Hello
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import Domain, SigningKey, is_public_key, signed_bytes, verify
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey, ChainId, NodeId


def hello_statement(chain: ChainId, server: NodeId, server_nonce: bytes, client_nonce: bytes) -> bytes:
    """Return the bytes that a client signs to authenticate to a node."""
    return signed_bytes(Domain.CLIENT_HELLO, chain, encode((server, server_nonce, client_nonce)))


def make_hello(challenge: Challenge, server: NodeId, account: SigningKey, nonce: bytes) -> Hello:
    """Return the signed answer to a server's challenge. `nonce` must be fresh."""
    statement = hello_statement(challenge.chain, server, challenge.nonce, nonce)
    return Hello(AccountKey(account.public), nonce, account.sign(statement))


def check_hello(data: bytes, challenge: Challenge, server: NodeId) -> AccountKey:
    """Verify an encoded hello and return its account. Raises Rejected(E_SIG), or InvalidInput if it is malformed."""
    return account_of(decode(Hello, data, limits.HANDSHAKE_BYTES_MAX), challenge, server)


def account_of(hello: Hello, challenge: Challenge, server: NodeId) -> AccountKey:
    """Verify a decoded hello and return its account. Raises Rejected(E_SIG)."""
    statement = hello_statement(challenge.chain, server, challenge.nonce, hello.nonce)
    if not is_public_key(hello.account) or not verify(hello.account, statement, hello.signature):
        raise Rejected(Code.E_SIG, f"hello of account {hello.account.hex()} is not signed for this connection")
    return hello.account
