"""The types that describe a client port: its sessions, protocol dialect, limits and counters."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from p2pledger.network.budget import Rates
from p2pledger.network.client_version import ClientProgram
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, Shape
from p2pledger.primitives.ids import AccountKey

STRANGER = "stranger"
"""The role of an unregistered key. Anybody can create as many of these as they like."""
MEMBER_RATES = Rates(bytes_per_s=16 * 1024 * 1024, frames_per_s=20_000)
"""The rate limits for a member's session. They are high because one gateway may carry the load of a whole hospital."""
STRANGER_RATES = Rates(bytes_per_s=1024 * 1024, frames_per_s=200)
STRANGERS_RATES = Rates(bytes_per_s=4 * 1024 * 1024, frames_per_s=100)
"""The rate limits shared by all unregistered clients. A request costs about 0.1 ms, so they use at most 1% of the
node's thread.
"""


@dataclass(frozen=True, slots=True, eq=False)
class Session:
    """An authenticated client. There is one per connection, and one more for each other account that uses it."""

    account: AccountKey
    role: str
    """The account's role at the time when it authenticated."""
    address: str
    carrier: "Session | None" = None
    """The connection's own session, if this account uses another account's connection."""
    program: ClientProgram = field(default_factory=ClientProgram)
    """What the client can read. All accounts of one connection share it."""

    @property
    def connection(self) -> "Session":
        """The session that lasts as long as the connection."""
        return self.carrier or self


@dataclass(frozen=True, slots=True)
class Dialect:
    """The message types and size limits of one kind of port.

    All kinds share the handshake, framing and backpressure.
    """

    requests: Shape[Any]
    questions: Shape[Any]
    """The requests that may be made on behalf of another account."""
    failure: Callable[[Any, int, str], Record]
    """Builds a refusal from (request, code, text). With no request, it builds the reason for ending a session."""
    frame_bytes_max: int
    stranger_frame_bytes_max: int
    reply_bytes_max: int
    place: str
    """What to call the server in refusals, such as "node" or "signer"."""
    stranger: str
    """The role of an unregistered key."""
    strangers: str
    """What to call unregistered clients in refusals."""
    subscription: type[Record] | None = None
    """The request that starts a subscription, if the port has one. Its field `start` says where to begin."""
    next_place: Callable[[Record], object | None] = lambda reply: None
    """Returns where a subscription continues after a reply, or None if the reply is not one of its pages."""


@dataclass(frozen=True, slots=True)
class ClientSettings:
    """Local limits for a client port."""

    sessions_max: int = 1024
    strangers_max: int = 256
    """The most sessions of unregistered keys. Anybody can create keys, so these must never take up all the sessions."""
    sessions_per_account_max: int = 16
    sessions_per_stranger_max: int = 16
    in_flight_max: int = 256
    """The most unanswered requests per session. Beyond that, nothing more is read from the session."""
    stranger_in_flight_max: int = 32
    pre_auth_max: int = 256
    silence_s: float = 120.0
    """The timeout for the next complete frame. Clients ping every 30 s, so this allows four missed pings."""
    line_bytes_per_s: int = 32 * 1024
    """The slowest client connection that we allow for (256 kbit/s). `silence_s` and `unread_s` are extended by the
    transfer time at this speed.
    """
    out_bytes_max: int = 16 * limits.CLIENT_FRAME_BYTES_MAX
    """Unread reply bytes per session. Beyond that, the session ends."""
    unread_max: int = 1024 * 1024
    """Unread reply bytes per session above which its next request has to wait."""
    stranger_unread_max: int = 64 * 1024
    all_unread_max: int = 256 * 1024 * 1024
    """The most unread reply bytes over all sessions. Beyond that, the session that has gone longest without reading
    ends.
    """
    strangers_unread_max: int = 16 * 1024 * 1024
    """The most unread reply bytes over all unregistered clients. This separate limit means that they only evict each
    other.
    """
    unread_s: float = 60.0
    """A session ends if it reads none of its replies for this long, or if unread replies block its requests
    this long.
    """
    feeds_max: int = 4
    """Subscriptions per session."""
    feed_bytes_max: int = 1024 * 1024
    """A subscription's next reply is built only when at most this many bytes are unread."""
    feed_slow_s: float = 30.0
    """How long a subscriber may have more than `feed_bytes_max` unread. Then its session ends, and it must resume from
    its cursor.
    """
    member_rates: Rates = MEMBER_RATES
    stranger_rates: Rates = STRANGER_RATES
    strangers_rates: Rates = STRANGERS_RATES
    """The rate limits shared by all unregistered clients."""


@dataclass(slots=True)
class ClientCounters:
    """Running totals for the metrics."""

    sessions: int = 0
    refused: int = 0
    silent: int = 0
    """Sessions ended because no complete frame arrived in time."""
    requests: int = 0
    failures: int = 0
    """Requests for which the handler raised an exception of any kind."""
    malformed: int = 0
    throttled: int = 0
    handler_errors: int = 0
    slow_readers: int = 0
    accept_pauses: int = 0
    bytes_in: int = 0
    bytes_out: int = 0
