"""Erase the consensus key of a validator that has left the set, in case its disk is stolen later (P18).

The key is kept until the next validator set has committed a block, because nodes that are behind may need this node's
votes until then. To become a validator again, a home needs a new key: no key joins the set twice (G3).
"""

import secrets
from functools import partial

import structlog
from msgspec.structs import replace

from p2pledger.chain.genesis import SignedCard, sign_card
from p2pledger.engine.engine import Engine
from p2pledger.execution import epoch_configs
from p2pledger.home.files import create_private, erase_private, put_private, sync_folder
from p2pledger.home.founding_files import card_to_json
from p2pledger.home.home import Home
from p2pledger.home.home_lock import exclusive_lock
from p2pledger.home.paths import exists
from p2pledger.node.client_port.receipts import Receipts
from p2pledger.node.environment import NodeEnvironment
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.ids import ValidatorId

log = structlog.get_logger()


async def erase_ended_key(home: Home, engine: Engine, receipts: Receipts, environment: NodeEnvironment) -> None:
    """Wait until this validator has left the set, then erase its key. Raises StoreError if that fails."""
    while not _has_ended(home, engine):
        await receipts.news()
    if not exists(home.layout.ended) or exists(home.layout.key("consensus")):
        await environment.disk(partial(_erase, home))
        if isinstance(home.keys.consensus, SigningKey):
            log.info("consensus_key_erased", validator=home.validator)
        else:
            log.warning("consensus_key_to_be_erased", validator=home.validator, signer=home.config.signer)


def _has_ended(home: Home, engine: Engine) -> bool:
    """Return whether a later validator set, without this validator, has committed a block."""
    sat = epoch_configs.sat(home.validator, engine.executor.state)
    certificate = engine.replica.committed_certificate
    if sat is None or sat.until is None or certificate is None:
        return False
    return certificate.epoch >= sat.until


def renew_consensus_key(home: Home) -> SignedCard:
    """Replace a stopped node's consensus key with a new one, and return the new signed member card.

    The node votes once the members have admitted that card to the validator set. Raises ConfigError if the node is
    running or the organisation's keys are unavailable. After a crash the home can still start, without a key, and
    calling this again creates one.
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
    """Erase the key file. The marker is written first, because it lets the home start without the key."""
    put_private(home.layout.ended, home.validator.hex().encode() + b"\n")
    erase_private(home.layout.key("consensus"))
