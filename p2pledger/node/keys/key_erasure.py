"""Erases the consensus key of a seat that has ended, because others may come by this disk one day (P18).

Until the next validators have committed a block, whoever is behind may still need this node's word. A home gets another
key for its next seat, because no key has two (G3).
"""

import secrets
from functools import partial

import structlog
from msgspec.structs import replace

from p2pledger.chain.genesis import SignedCard, sign_card
from p2pledger.engine.engine import Engine
from p2pledger.execution import epoch_configs
from p2pledger.node.client_port.receipts import Receipts
from p2pledger.node.environment import Surroundings
from p2pledger.node.genesis.files import card_to_json
from p2pledger.node.home.home import Home
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.ids import ValidatorId
from p2pledger.storage.files import create_private, erase_private, put_private, sync_folder
from p2pledger.storage.home_lock import exclusive_lock

log = structlog.get_logger()


async def erase_ended_key(home: Home, engine: Engine, receipts: Receipts, surroundings: Surroundings) -> None:
    """Return once that was necessary; until then wait. Raises StoreError where the file cannot be erased."""
    while not _has_ended(home, engine):
        await receipts.news()
    if not home.layout.ended.exists() or home.layout.key("consensus").exists():
        await surroundings.disk(partial(_erase, home))
        if isinstance(home.keys.consensus, SigningKey):
            log.info("consensus_key_erased", validator=home.validator)
        else:
            log.warning("consensus_key_to_be_erased", validator=home.validator, signer=home.config.signer)


def _has_ended(home: Home, engine: Engine) -> bool:
    """Whether validators of an epoch without this one have committed a block."""
    sat = epoch_configs.sat(home.validator, engine.executor.state)
    certificate = engine.replica.committed_certificate
    if sat is None or sat.until is None or certificate is None:
        return False
    return certificate.epoch >= sat.until


def renew_consensus_key(home: Home) -> SignedCard:
    """Erase the consensus key of a home whose node is stopped, and make the next; the card that shows it.

    It votes once the members have given this card a seat. Raises ConfigError for a node that runs, or without the
    organisation's keys. After a crash the home starts without a key, and the same call makes one.
    """
    layout, own = home.layout, home.office().account
    with exclusive_lock(layout.lock):
        _erase(home)
        key = SigningKey(secrets.token_bytes(32))
        signed = sign_card(replace(home.card, validator=ValidatorId(key.public)), own)
        put_private(layout.card, card_to_json(signed).encode())
        put_private(layout.joins, f"{home.founding.chain.hex()}\n".encode())
        create_private(layout.key("consensus"), key.seed.hex().encode() + b"\n")
        sync_folder(layout.root)
        layout.ended.unlink()
        sync_folder(layout.root)
    return signed


def _erase(home: Home) -> None:
    """The mark comes first: with it, a home starts without this key."""
    put_private(home.layout.ended, home.validator.hex().encode() + b"\n")
    erase_private(home.layout.key("consensus"))
