"""Reload `config.toml` while the node runs, and work out which changes can be applied without a restart.

Both SIGHUP (handled in `node.py`) and `p2pledger node reload` use this module.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from msgspec import structs

from p2pledger.home.config import Config
from p2pledger.home.home import Home
from p2pledger.primitives.errors import ConfigError, P2PLedgerError

LIVE = frozenset(
    {
        "node.free_mib_min",
        "node.log_level",
        "p2p.advertise",
        "p2p.bytes_per_s_max",
        "p2p.idle_s_max",
        "p2p.messages_per_s_max",
        "p2p.peers",
        "p2p.queue_bytes_max",
        "client.advertise",
        "client.connections_max",
        "client.pending_bytes_max",
        "client.requests_max",
        "mempool.bytes_max",
        "mempool.transactions_max",
        "retention.archives",
        "retention.days",
        "retention.mib_max",
        "observers.admitted",
        "observers.advertise",
        "observers.places",
    }
)
"""The settings that a reload applies. All others need a restart of the node, or of the vault service for `vault.*`. New
connection limits apply only to new connections.
"""


@dataclass(frozen=True, slots=True)
class Reloaded:
    """The result of a reload, with settings given by their dotted names."""

    home: Home
    """The home with the settings that now apply."""
    changed: tuple[str, ...]
    pending: tuple[str, ...]
    """Changed settings that need a restart."""


def read_again(home: Home, environ: Mapping[str, str], flags: Mapping[str, Any]) -> Reloaded:
    """Load the home again with all start-up checks, and compare its settings with those in use.

    Raises ConfigError for any failure, so that the node keeps running unchanged.
    """
    try:
        loaded = Home.load(home.layout.root, environ, flags)
    except (P2PLedgerError, OSError) as error:
        raise ConfigError(str(error)) from error
    wanted = loaded.config
    differences = _differences(home.config, wanted)
    changed = tuple(name for name in differences if name in LIVE)
    sections = {}
    for section in {name.partition(".")[0] for name in changed}:
        mine = [name.partition(".")[2] for name in changed if name.startswith(f"{section}.")]
        new = getattr(wanted, section)
        sections[section] = structs.replace(getattr(home.config, section), **{key: getattr(new, key) for key in mine})
    pending = tuple(name for name in differences if name not in LIVE)
    config = structs.replace(home.config, **sections)
    return Reloaded(replace(home, config=config, known=loaded.known), changed, pending)


def _differences(old: Config, new: Config) -> list[str]:
    before, after = old.flat(), new.flat()
    return [name for name in before | after if before.get(name) != after.get(name)]
