"""Whether a wallet goes along when its chain was founded again after a lost quorum (docs/protocol.md, L5).

Only its owner decides that. A file beside the wallet remembers it, one for each chain.
"""

from pathlib import Path

from p2pledger.chain.continuation import NextGenesis
from p2pledger.chain.epoch_config import Charters
from p2pledger.chain.genesis import Card, Founding
from p2pledger.client.ledger import LedgerClient
from p2pledger.consensus.chain_recovery import check_history
from p2pledger.primitives.errors import ConfigError, InvalidInput, ProofError
from p2pledger.primitives.ids import ChainId
from p2pledger.storage.files import put_private, read_private


def check_offer(genesis: NextGenesis, old: Charters, own: bytes, told: ChainId | None = None) -> Card:
    """The card of the owner's own organisation `own` under a genesis that its members have signed.

    `told`: the new chain's id, as the organisation itself has told it. Raises ProofError for a chain that does not go
    on from the old one, InvalidInput where the organisation has not signed, or with a key that is new to us.
    """
    if genesis.continues.chain != old.chain:
        raise ProofError(f"chain {genesis.chain.hex()} does not go on from chain {old.chain.hex()}")
    check_history(genesis.continues, old)
    if told not in (None, genesis.chain):
        raise InvalidInput(f"your organisation has told you of another chain than {genesis.chain.hex()}")
    card = next((card for card in genesis.cards if card.organisation == own), None)
    if card is None:
        raise InvalidInput("your own organisation has not signed this genesis: stay where you are, and ask it")
    known = {card.account for card in old.founding.genesis.cards if card.organisation == own}
    if card.account not in known and told is None:
        raise InvalidInput(f"{card.name!r} has signed with a key that is new to you: ask it for the new chain's id")
    return card


async def check_known(ledger: LedgerClient, card: Card) -> None:
    """Whether the new chain's nodes know the owner there, whose key asks; raises InvalidInput, Unavailable.

    Else anybody who has signed could be named, and the word of the owner's own organisation would count for nothing.
    """
    if (await ledger.whoami()).identity is None:
        raise InvalidInput(f"{card.name!r} does not know this wallet: say with --at where its owner is registered")


def _mark(wallet: Path, chain: ChainId) -> Path:
    return wallet.with_name(f"{wallet.name}.follows-{chain[:4].hex()}")


def _has_agreed(wallet: Path, chain: ChainId) -> bool:
    try:
        return read_private(_mark(wallet, chain), 128) == chain.hex().encode()
    except FileNotFoundError:
        return False


def remember(wallet: Path, chain: ChainId) -> None:
    """The owner has agreed."""
    put_private(_mark(wallet, chain), chain.hex().encode())


def require_consent(wallet: Path, founding: Founding) -> None:
    """Raises ConfigError where nobody has asked the owner of this wallet whether it goes along."""
    if isinstance(founding.genesis, NextGenesis) and not _has_agreed(wallet, founding.chain):
        raise ConfigError(
            f"this chain was founded after another had lost too many members, and {wallet} does not follow by itself: "
            "'p2pledger wallet follow' shows who has signed, and asks you"
        )
