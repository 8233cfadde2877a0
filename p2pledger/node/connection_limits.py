"""Derive a node's connection limits from its settings and from how many files the process may open."""

from p2pledger.home.config import Config
from p2pledger.home.home import Home
from p2pledger.network.budget import Rates
from p2pledger.network.clients import ClientSettings
from p2pledger.network.link import LinkSettings
from p2pledger.service.process import connections_that_fit

_CLIENT_HANDSHAKES_MAX = 256
"""Connections to the client port that have not authenticated yet."""


def connection_fraction(home: Home) -> float:
    """Return the fraction of the configured incoming connections that fits within the limit on open files."""
    wanted = home.config.client.connections_max + _CLIENT_HANDSHAKES_MAX + home.config.p2p.handshakes_max
    links = 2 * home.founding.validators.n  # two per peer, while a new link replaces an old one
    return connections_that_fit(wanted, links) / wanted


def link_settings(config: Config, seats: float) -> LinkSettings:
    """Return the settings for new peer links, with limits scaled by `seats`, the result of `connection_fraction`."""
    p2p = config.p2p
    return LinkSettings(
        rates=Rates(p2p.bytes_per_s_max, p2p.messages_per_s_max),
        out_bytes_max=p2p.queue_bytes_max,
        # an idle but healthy peer pings three times before its link would time out
        ping_s=min(10.0, p2p.idle_s_max / 3),
        silence_s=float(p2p.idle_s_max),
        pre_auth_max=max(1, int(p2p.handshakes_max * seats)),
    )


def client_settings(config: Config, seats: float) -> ClientSettings:
    """Return the settings for new client sessions, with limits scaled by `seats` (see `connection_fraction`)."""
    client = config.client
    sessions_max = max(1, int(client.connections_max * seats))
    return ClientSettings(
        sessions_max=sessions_max,
        strangers_max=max(1, sessions_max // 2),
        pre_auth_max=max(1, int(_CLIENT_HANDSHAKES_MAX * seats)),
        in_flight_max=client.requests_max,
        out_bytes_max=client.pending_bytes_max,
    )
