"""Name the messages between nodes, for scripts, traces and diagrams."""

import re
from functools import lru_cache
from typing import NamedTuple, get_args

from p2pledger.consensus import messages as consensus
from p2pledger.engine import messages as wire
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import NodeId


def _kind_of(message_type: type) -> str:
    """Return a message type's name as the protocol writes it: PrePrepare becomes PRE-PREPARE."""
    return re.sub(r"(?<=[a-z])(?=[A-Z])", "-", message_type.__name__).upper()


CONSENSUS_KINDS = tuple(_kind_of(kind) for kind in get_args(consensus.Message))
KINDS = (
    *CONSENSUS_KINDS,
    *(_kind_of(kind) for kind in get_args(wire.PeerMessage) if kind not in (wire.Agreement, wire.Relay)),
)
"""The kinds of message that a script can name."""
LARGE_BYTES = 64 * 1024
"""The size from which the simulator avoids keeping copies of a message or a batch."""


class Described(NamedTuple):
    """What a message is."""

    kind: str
    text: str
    """The kind with the details that tell this message from others."""
    height: int | None = None
    origin: NodeId | None = None
    """The node that wrote the message, if it is being relayed."""


@lru_cache(16)
def describe_message(body: bytes) -> Described:
    """Describe an encoded message. A relayed message is described by its content."""
    try:
        message = wire.parse_message(body)
    except InvalidInput:
        return Described("MALFORMED", f"a malformed message of {len(body)} bytes")
    if isinstance(message, wire.Relay):
        inner = describe_message(message.body)
        return inner._replace(text=f"{inner.text}, relayed", origin=message.origin)
    content = message.signed.message if isinstance(message, wire.Agreement) else message
    kind = _kind_of(type(content))
    details, height = _details(content)
    return Described(kind, f"{kind} {details}".rstrip(), height)


def _details(message: wire.PeerMessage | consensus.Message) -> tuple[str, int | None]:
    """Return the words that follow a message's kind, and the height that the message is about."""
    match message:
        case consensus.PrePrepare() | consensus.Prepare() | consensus.Commit():
            return f"for block {message.height} ({message.block_hash.hex()[:6]}) in view {message.view}", message.height
        case consensus.ViewChange() | consensus.NewView():
            return f"for view {message.view}", None
        case wire.Certified():
            return f"for block {message.certificate.height}", message.certificate.height
        case wire.Status():
            return f"(height {message.committed}, view {message.view})", message.committed
        case wire.RangeRequest():
            return f"for the blocks from {message.start}", message.start
        case wire.RangeReply():
            first, last = message.blocks[0].header.height, message.blocks[-1].header.height
            return f"with blocks {first} to {last}", first
        case wire.BatchPush():
            return f"with {len(message.data)} bytes of transactions", None
    return "", None
