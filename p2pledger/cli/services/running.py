"""What the commands that run a service share: flags that override settings, and a process of one's own."""

from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import click
from click.core import ParameterSource

from p2pledger.cli.common.connection import FILE, Connection, own_node

if TYPE_CHECKING:
    from msgspec import Struct

    from p2pledger.custodian.node_client import OwnNode
    from p2pledger.home.home import Home
    from p2pledger.service.register import Listing
    from p2pledger.service.runner import Serve

S = TypeVar("S", bound="Struct")
OPS_LISTEN = click.option(
    "--ops-listen", default="", metavar="HOST:PORT", help="Serve health checks and metrics at this loopback address."
)
OUTGOING = click.option(
    "--outgoing",
    "outgoing_file",
    type=FILE,
    help="A TOML file whose table [outgoing] sets a proxy or a client certificate for requests to other servers.",
)


def overridden(settings: S, flags: Mapping[str, Any]) -> S:
    """Replace each setting whose flag was given."""
    from msgspec.structs import replace

    source = click.get_current_context().get_parameter_source
    return replace(
        settings, **{key: _plain(one) for key, one in flags.items() if source(key) != ParameterSource.DEFAULT}
    )


def _plain(value: object) -> object:
    if isinstance(value, tuple):
        return tuple(map(_plain, value))
    return str(value.absolute()) if isinstance(value, Path) else value


def node_client(connection: Connection) -> "OwnNode":
    """Return the client with which a home's services act as the organisation."""
    from p2pledger.custodian.node_client import OwnNode

    home = connection.home()
    return OwnNode(home, lambda: own_node(home), connection.organisation().account)


def run_alone(home: "Home", listing: "Listing", serve: "Serve") -> None:
    """Run one of a home's services in this process, and list it for `doctor`."""
    import trio

    from p2pledger.home.config import Address
    from p2pledger.service.register import with_listing
    from p2pledger.service.runner import OpsPort, Runner, prepare_process

    prepare_process(home.config.node.log_level, home.config.node.log_format)
    ops = OpsPort(Address.parse(listing.ops_listen), home.config.ops.allow_remote) if listing.ops_listen else None
    trio.run(Runner(ops).run, with_listing(serve, home.layout.root, listing))
