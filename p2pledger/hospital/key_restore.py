"""Put a member's key back into its home, from the secret in its backup phrase."""

from pathlib import Path

from p2pledger.chain.genesis import Card
from p2pledger.client.ledger import LedgerClient
from p2pledger.home.files import create_private, replace_file
from p2pledger.home.layout import FOUNDING, Layout
from p2pledger.home.paths import exists
from p2pledger.hospital.key_rotation import pass_on_key
from p2pledger.primitives.crypto import BoxKey, SigningKey
from p2pledger.primitives.errors import InvalidInput
from p2pledger.sdk.connector import Connector
from p2pledger.sdk.lookups import account_of


def restore_key(connection: Connector, layout: Layout, card: Card, name: str, seed: bytes) -> tuple[bytes, Path]:
    """Write a key that the card or the chain confirms, and return its public key and file. Raise InvalidInput."""
    expected = {
        "account": card.account,
        FOUNDING: card.account,
        "consensus": card.validator,
        "node": card.node,
        "box": card.box,
    }[name]
    if len(seed) != 32:
        raise InvalidInput("a key's backup phrase has 24 words")
    public = BoxKey(seed).public if name == "box" else SigningKey(seed).public
    path = layout.key("account" if name == FOUNDING else name)
    if public != expected:
        if name != "account" or not exists(path) or not _is_current_account(connection, card, SigningKey(seed)):
            raise InvalidInput(
                f"these words belong to key {public.hex()}, but the {name} key on the member card is {expected.hex()}"
            )
        path = layout.account_now  # A backup may have an earlier rotation's key here, which the chain has retired.
        pass_on_key(connection.home(), SigningKey(seed), connection.organisation().account, "keys restore account")
        replace_file(path, seed.hex().encode() + b"\n")
    else:
        create_private(path, seed.hex().encode() + b"\n")
    return public, path


def _is_current_account(connection: Connector, card: Card, account: SigningKey) -> bool:
    """Return whether this is the member's current account key on the chain. Raise Unavailable if no node can tell."""
    connection.session.say(
        "these words do not belong to the key on the member card; checking on the chain whether their key replaced it"
    )

    async def work(ledger: LedgerClient) -> bool:
        return await account_of(ledger, card) == account.public

    return connection.ask(account, work)
