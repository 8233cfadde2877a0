"""Tell a server the newest protocol version whose data a client can read.

A client declares that version in the first bytes of its hello's nonce, as a TLS 1.3 server marks its random value. An
older server takes them for random bytes, whereas a further field or request would make it end the session. Clients of
releases up to 0.3.0 declare nothing. `node/client_port/released_clients.py` decides what a node sends to them.
"""

from dataclasses import dataclass

from p2pledger.chain.block import PROTOCOL_VERSION

UNDECLARED_MAX = 3
"""The newest protocol version that a client without a declaration can read: that of release 0.3.0."""
_MARK = b"p2pl/v"
_VERSION_BYTES = 2


@dataclass(slots=True, eq=False)
class ClientProgram:
    """What a server knows about the program at the other end of one connection."""

    declared: int | None = PROTOCOL_VERSION
    inferred: int | None = None
    """For a program that has declared nothing, the version that its behaviour has shown."""
    left_s: float | None = None
    """When the connection ended, on trio's clock."""

    @property
    def is_known(self) -> bool:
        """Whether `reads` is more than an upper bound."""
        return self.declared is not None or self.inferred is not None

    @property
    def reads(self) -> int:
        """The newest protocol version whose events and values the program can decode."""
        return self.declared or self.inferred or UNDECLARED_MAX


def declaring_nonce(random: bytes, version: int = PROTOCOL_VERSION) -> bytes:
    """Return a hello's nonce that declares `version`. It keeps 24 of the 32 random bytes."""
    declaration = _MARK + version.to_bytes(_VERSION_BYTES, "big")
    return declaration + random[len(declaration) :]


def declared_version(nonce: bytes) -> int | None:
    """Return the protocol version that a hello's nonce declares, or None if it is all random."""
    if not nonce.startswith(_MARK):
        return None
    return int.from_bytes(nonce[len(_MARK) :][:_VERSION_BYTES], "big") or None
