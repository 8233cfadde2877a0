"""Reserve the ports of test nodes, so that a test running in parallel cannot take them while a node is down."""

import socket
import sys
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager

from p2pledger.demo.cluster import Cluster
from p2pledger.home.config import Address


@contextmanager
def reserved(addresses: Iterable[Address]) -> Iterator[None]:
    """Bind the addresses without listening. Do nothing except on Linux, where a node can still listen on them."""
    with ExitStack() as stack:
        for address in addresses if sys.platform == "linux" else ():
            held = stack.enter_context(socket.socket())
            held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            held.bind((address.host, address.port))
        yield


def addresses_of(cluster: Cluster) -> list[Address]:
    """Return every address on which the cluster's members listen."""
    homes = [member.created for member in cluster.members.values()]
    return [address for home in homes for address in (home.p2p, home.client, home.ops)]
