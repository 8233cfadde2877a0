"""Open the stores that only the health application uses: key shares, deposits and the log of released shares."""

from contextlib import ExitStack
from dataclasses import dataclass

from p2pledger.home.home import Home
from p2pledger.node.storage.deposit_files import DepositFiles
from p2pledger.node.storage.release_entries import ReleaseLog
from p2pledger.node.storage.share_files import ShareFiles


@dataclass(frozen=True, slots=True)
class KeyStores:
    """A validator's secrets for decrypting records, and its log of what it has released."""

    releases: ReleaseLog
    shares: ShareFiles
    deposits: DepositFiles


def open_key_stores(home: Home, stack: ExitStack) -> KeyStores:
    """Open the stores, and leave it to `stack` to close them. Raises ConfigError or StoreError."""
    releases = open_release_log(home)
    stack.callback(releases.close)
    chain = home.founding.chain
    return KeyStores(
        releases, ShareFiles(home.layout.shares, chain, home.node), DepositFiles(home.layout.deposits, chain, home.node)
    )


def open_release_log(home: Home) -> ReleaseLog:
    """Open or create the log of released shares. Raises ConfigError or StoreError."""
    return ReleaseLog(home.releases, home.founding.chain, home.node, home.map_size)
