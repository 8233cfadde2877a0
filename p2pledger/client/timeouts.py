"""The client's timeouts and retry delays."""

import math
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class ClientTimeouts:
    """A client's timeouts and retry delays, in seconds."""

    silence_s: float = 10.0
    """How long one node may take to reply or to prove a receipt before other nodes are tried."""
    busy_first_s: float = 0.05
    """The delay before the first retry at a busy node. It doubles each time, up to `busy_most_s`."""
    busy_most_s: float = 2.0
    total_s: float = 60.0
    """The overall timeout for a transaction."""
    expiry_s: float = 600.0
    """How long after signing a transaction can still execute."""
    head_start_s: float = 1.0
    """How long a node may take to accept a connection before the next node is tried ahead of it."""
    idle_s: float = math.inf
    """How long an unused connection stays open. Closing it frees a session for other clients of the same key."""
