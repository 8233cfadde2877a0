"""Turn the options of `connect` into a chain, its nodes and a key. They mean what the command line's options mean."""

import logging
import os
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from time import time
from typing import TypeAlias, TypedDict

from p2pledger.chain.continuation import NextGenesis
from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.client.epochs import Epochs
from p2pledger.client.links import Node
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.home.home import Home, home_path
from p2pledger.home.paths import is_dir
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import ConfigError, InvalidInput
from p2pledger.sdk.connector import account_key, load_genesis
from p2pledger.sdk.journal import DAYS_DEFAULT, DAYS_MAX, DAYS_MIN
from p2pledger.sdk.node_locator import NodeLocator, own_node, split_nodes
from p2pledger.wallet.chain_recovery import require_consent
from p2pledger.wallet.keyring import PersonKeys, Wallet

StrPath: TypeAlias = str | os.PathLike[str]
_IDLE_S = 10.0
_log = logging.getLogger("p2pledger")


class Options(TypedDict, total=False):
    """The keyword arguments of `connect`. Their defaults are the command line's environment variables."""

    home: StrPath
    """A member's home, for its genesis, its node and, without `wallet`, its organisation's key. `P2PLEDGER_HOME`"""
    genesis: StrPath
    """The genesis file, for use without a home. It needs `nodes` and `wallet`. `P2PLEDGER_GENESIS`"""
    nodes: Sequence[str]
    """Addresses as `HOST:PORT=MEMBER`. `HOST:PORT` alone also finds the other validators. `P2PLEDGER_NODES`"""
    wallet: StrPath
    """Act as the owner of this wallet, such as a service identity. `P2PLEDGER_WALLET`"""
    at: str
    """The organisation at which the wallet's owner is registered; by default the home's. `P2PLEDGER_AT`"""
    passphrase: str
    """The wallet's passphrase, if it has one."""
    journal: StrPath
    """A file in which calls are remembered across restarts and between processes. Without it, they are in memory."""
    journal_days: int
    """How long the journal remembers a call after its receipt. The default is 90, and the minimum 30."""
    timeout_s: float
    """How long to keep trying to get a transaction's receipt. The default is 60."""


@dataclass(frozen=True, slots=True)
class Target:
    """Where a client connects, and as whom."""

    founding: VerifiedGenesis
    nodes: Sequence[Node]
    account: SigningKey = field(repr=False)
    person: PersonKeys | None = field(default=None, repr=False)
    """The wallet's owner, or None if `account` is an organisation's key."""
    journal: Path | None = None
    timeout_s: float = ClientTimeouts().total_s
    journal_days: int = DAYS_DEFAULT

    @property
    def timeouts(self) -> ClientTimeouts:
        return ClientTimeouts(total_s=self.timeout_s, idle_s=_IDLE_S)

    @property
    def chains(self) -> tuple[bytes, ...]:
        """The chain's id and, after a chain recovery, that of the old chain."""
        genesis = self.founding.genesis
        return (self.founding.chain, *([genesis.continues.chain] if isinstance(genesis, NextGenesis) else []))


def resolve(options: Options) -> Target:
    """Load what the options name. Raises ConfigError, InvalidInput, or Unavailable if no node answers a lookup."""
    if unknown := sorted(options.keys() - Options.__annotations__.keys()):
        raise TypeError(f"connect() has no option {unknown[0]!r}; it has: {', '.join(Options.__annotations__)}")
    if "home" in options and "genesis" in options:
        raise InvalidInput("pass either home or genesis, not both")
    if not options.get("timeout_s", 1) > 0:
        raise InvalidInput("timeout_s must be above 0")
    days = options.get("journal_days", DAYS_DEFAULT)
    if not DAYS_MIN <= days <= DAYS_MAX:
        raise InvalidInput(f"journal_days must be from {DAYS_MIN} to {DAYS_MAX}, not {days}")
    is_placed = "home" in options or "genesis" in options  # Then the environment must not lead to another chain.
    genesis = options.get("genesis") or (None if is_placed else os.environ.get("P2PLEDGER_GENESIS"))
    texts = options.get("nodes") or ("" if "home" in options else os.environ.get("P2PLEDGER_NODES", ""))
    home = None if genesis else _load_home(options.get("home"))
    founding = load_genesis(Path(genesis or "")) if home is None else home.founding

    def default_node() -> Node:
        if home is None:
            raise InvalidInput('genesis also needs a node to connect to: pass nodes=["HOST:PORT"]')
        return own_node(home)

    texts = split_nodes(texts) if isinstance(texts, str) else texts
    locator = NodeLocator(Epochs(founding), None, texts, default_node, time, _log.warning)
    person = _person(options, home, locator)
    account = _organisation_key(home) if person is None else person.signing
    journal = Path(options["journal"]).absolute() if "journal" in options else None
    return Target(
        founding, locator.nodes(), account, person, journal, options.get("timeout_s", ClientTimeouts().total_s), days
    )


def _load_home(given: StrPath | None) -> Home:
    folder = home_path(None if given is None else os.fspath(given), os.environ)
    if not is_dir(folder):
        raise ConfigError(f"there is no member's home at {folder}: pass home=, or genesis=, nodes=, wallet= and at=")
    keys = os.environ.get("P2PLEDGER_ORGANISATION_KEYS")
    return Home.load(folder, os.environ, organisation_keys=Path(keys) if keys else None)


def _organisation_key(home: Home | None) -> SigningKey:
    if home is None:
        raise InvalidInput("genesis also needs a key to sign with: pass wallet= and at=")
    return account_key(home)


def _person(options: Options, home: Home | None, locator: NodeLocator) -> PersonKeys | None:
    file = options.get("wallet") or os.environ.get("P2PLEDGER_WALLET")
    if not file:
        return None
    require_consent(Path(file), locator.founding)
    wallet = Wallet.load(Path(file), (lambda _: options["passphrase"]) if "passphrase" in options else None)
    if at := options.get("at") or os.environ.get("P2PLEDGER_AT"):
        return wallet.at(locator.organisation(at))
    if home is None:
        raise InvalidInput("wallet also needs at=, the name of the organisation where its owner is registered")
    return wallet.at(home.card.organisation)
