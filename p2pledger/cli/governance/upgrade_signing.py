"""Choose the keys that sign a draft. A node's key signs only the upgrade from protocol version 1 (A2)."""

from typing import TYPE_CHECKING

from p2pledger.cli.common.connection import Connection
from p2pledger.primitives.errors import ConfigError, InvalidInput, Unavailable

if TYPE_CHECKING:
    from p2pledger.client.drafts import Draft
    from p2pledger.home.home import Home
    from p2pledger.primitives.crypto import SigningKey

ONLY_FROM_FIRST = "this is only for leaving protocol version 1; see 'p2pledger chain upgrade status'"


def require_next_version(connection: Connection) -> int:
    """Return the next protocol version. Raise Unavailable if there is none."""
    number = next_rules(connection)
    if number is None:
        raise Unavailable(ONLY_FROM_FIRST)
    return number


def keys_for(connection: Connection, draft: "Draft") -> "list[SigningKey]":
    """Return the keys with which this wallet or home signs a draft. Raise ConfigError if its node is not ready."""
    from p2pledger.primitives.ids import AccountKey

    account = connection.signer_of(draft.signers)
    home = None if connection.wallet_file is not None else connection.home()
    if home is None or AccountKey(home.node) not in draft.signers:
        return [account]
    _check_node_may_sign(connection, draft)
    return [*([account] if account.public in draft.signers else []), home.keys.node]


def _check_node_may_sign(connection: Connection, draft: "Draft") -> None:
    """Check that the node may sign. Its signature promises that release 0.1.0 will never vote for it again (A2)."""
    from p2pledger.health.upgrade import marker

    if draft.operations != (marker(draft.body.chain, require_next_version(connection)),):
        raise InvalidInput(
            "this draft asks for the node's signature, but a node signs only the adoption of a protocol version"
        )
    require_promise(connection.home())


def require_promise(home: "Home") -> None:
    """Raise ConfigError unless the home's node has promised to leave protocol version 1."""
    from p2pledger.node.home.stores import has_promised

    if not has_promised(home):
        raise ConfigError("this node is not ready: stop it, run 'p2pledger chain upgrade promise', and start it")


def next_rules(connection: Connection) -> int | None:
    """Return 2 if the chain was founded with protocol version 1, and None otherwise."""
    from p2pledger.chain.block import PROTOCOL_VERSION

    founded = connection.founding().genesis.version
    return founded + 1 if founded == 1 < PROTOCOL_VERSION else None
