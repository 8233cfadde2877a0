"""Decide whether a wallet moves to the new chain after a chain recovery (docs/protocol.md, L5).

Only the wallet's owner can decide that. The decision is stored in a file beside the wallet, one file per chain.
"""

from pathlib import Path

from p2pledger.chain.continuation import NextGenesis
from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.genesis import Card, VerifiedGenesis
from p2pledger.client.ledger import LedgerClient
from p2pledger.consensus.chain_recovery import check_history
from p2pledger.home.files import put_private, read_private
from p2pledger.primitives.errors import ConfigError, InvalidInput, ProofError
from p2pledger.primitives.ids import ChainId


def check_offer(genesis: NextGenesis, old: EpochConfigs, own: bytes, told: ChainId | None = None) -> Card:
    """Check a new chain's signed genesis, and return the member card of the owner's organisation `own`.

    `told` is the new chain's id, if the owner got it directly from that organisation. Raises ProofError if the chain
    does not continue the old one. Raises InvalidInput if the id differs, if the organisation has not signed, or if it
    signed with an unknown key and `told` is not given.
    """
    if genesis.continues.chain != old.chain:
        raise ProofError(f"chain {genesis.chain.hex()} does not continue chain {old.chain.hex()}")
    check_history(genesis.continues, old)
    if told not in (None, genesis.chain):
        raise InvalidInput(f"your organisation gave you a different chain id than {genesis.chain.hex()}")
    card = next((card for card in genesis.cards if card.organisation == own), None)
    if card is None:
        raise InvalidInput("your own organisation has not signed this genesis: do not follow it, and contact them")
    known = {card.account for card in old.founding.genesis.cards if card.organisation == own}
    if card.account not in known and told is None:
        raise InvalidInput(
            f"{card.name!r} has signed with a key that is new to you: ask it for the new chain's id, "
            "and give that with --chain"
        )
    return card


async def check_known(ledger: LedgerClient, card: Card) -> None:
    """Check that the ledger client's key is registered on the new chain. Raises InvalidInput or Unavailable.

    Without this check, any signer of the genesis could be passed off as the owner's organisation.
    """
    if (await ledger.whoami()).identity is None:
        raise InvalidInput(f"{card.name!r} does not know this wallet: use --at to name the owner's organisation")


def _mark(wallet: Path, chain: ChainId) -> Path:
    return wallet.with_name(f"{wallet.name}.follows-{chain[:4].hex()}")


def _has_agreed(wallet: Path, chain: ChainId) -> bool:
    try:
        return read_private(_mark(wallet, chain), 128) == chain.hex().encode()
    except FileNotFoundError:
        return False


def remember(wallet: Path, chain: ChainId) -> None:
    """Record that the wallet's owner has agreed to use this new chain after a chain recovery."""
    put_private(_mark(wallet, chain), chain.hex().encode())


def require_consent(wallet: Path, founding: VerifiedGenesis) -> None:
    """Raise ConfigError if this is a recovered chain that the wallet's owner has not agreed to follow."""
    if isinstance(founding.genesis, NextGenesis) and not _has_agreed(wallet, founding.chain):
        raise ConfigError(
            f"this chain replaces one that lost its quorum, and {wallet} does not follow it automatically: "
            "run 'p2pledger wallet follow' to see who signed it, and to decide"
        )
