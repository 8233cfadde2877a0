"""Replace an organisation's account key: on the chain, then at its other machines, and last in its home."""

from p2pledger.client.fresh import require_tip
from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.two_machines.account_key import publish_key
from p2pledger.health.identity.membership import OrganisationKeyRotate
from p2pledger.home.files import replace_file, sync_folder
from p2pledger.home.home import Home, load_seed
from p2pledger.home.paths import exists
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import InvalidInput, StoreError, Unavailable
from p2pledger.primitives.ids import AccountKey
from p2pledger.sdk.connector import Connector


def rotate_account_key(connection: Connector) -> tuple[SigningKey, int | None]:
    """Make the home's next key the current one. Return it with its height, or None if the chain already had it."""
    home = connection.home()
    layout = home.layout
    if not exists(layout.account_next):
        raise InvalidInput("there is no next key. Create one with 'keys next', and back it up")
    coming = SigningKey(load_seed(layout.account_next))
    organisation = connection.organisation()
    operation = OrganisationKeyRotate(AccountKey(coming.public), organisation.custodian.box.public)

    async def is_current(ledger: LedgerClient) -> bool:
        await require_tip(ledger)
        return (await ledger.whoami()).role == "organisation"

    async def work(ledger: LedgerClient) -> int:
        return (await ledger.submit(operation, cosigners=[coming])).executed.receipt.height

    height = None if connection.ask(coming, is_current) else connection.ask(organisation.account, work)
    pass_on_key(home, coming, organisation.account, "keys rotate")
    layout.account_next.replace(layout.account_now)
    sync_folder(layout.office)
    return coming, height


def pass_on_key(home: Home, key: SigningKey, replaced: SigningKey, command: str) -> None:
    """Give the machines that share the home's database a key that the chain has confirmed."""
    try:
        publish_key(home, key, replaced)
    except StoreError as error:
        replace_file(home.layout.account_now, key.seed.hex().encode() + b"\n")
        raise Unavailable(
            f"the chain and this home have the new key, but the other machines do not: {error}. Run '{command}' again "
            f"when the database is back, or copy {home.layout.account_now} to them now"
        ) from error
