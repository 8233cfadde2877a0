"""Make our gateway ask the other member as browsers and gateways of release 0.4.0 do, which get no lease."""

from contextlib import AbstractContextManager
from unittest.mock import patch

from p2pledger.gateway.sources.remote import RemoteGatewayReader


def older_exchange() -> AbstractContextManager[object]:
    """Send bare requests for the cases that are played in the block."""
    return patch.object(RemoteGatewayReader, "_by_newest_route", lambda _, fetch, message: fetch(message.ask))
