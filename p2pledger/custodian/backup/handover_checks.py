"""Check that a closing custodian can hand its records over, and that its successor can run a home for them."""

from p2pledger.client.fresh import fresh_state, has_operation
from p2pledger.client.ledger import LedgerClient
from p2pledger.execution.addresses import AddressesPublish
from p2pledger.health import state_keys
from p2pledger.health.identity.directory import Organisation
from p2pledger.home.config import Address
from p2pledger.home.home import Home, load_seed
from p2pledger.primitives.codec import decode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import ConfigError, InvalidInput
from p2pledger.primitives.limits import STATE_VALUE_BYTES_MAX


async def require_transferable(ledger: LedgerClient, home: Home) -> None:
    """Raise InvalidInput unless this home has the current keys of an active organisation without a validator."""
    if not await has_operation(ledger, AddressesPublish):
        raise InvalidInput("a handover needs protocol version 3, in which readers find a vault that has moved")
    found = await active_organisation(ledger, home.card.organisation)
    if (found.name, found.account) != (home.card.name, SigningKey(load_seed(home.layout.account_present)).public):
        raise InvalidInput(f"these are not the current keys of {found.name}; it may have been taken over already")
    await ledger.update_epochs()
    if any(seat.organisation == found.id for seat in ledger.epochs.charters.newest.validators.members):
        raise InvalidInput(f"{found.name} still has a validator, which is not handed over; run 'member leave' first")


async def active_organisation(ledger: LedgerClient, identifier: bytes) -> Organisation:
    """Return an organisation's proven entry. Raise InvalidInput if it is unknown or suspended."""
    _, data = await fresh_state(ledger, state_keys.organisation(identifier))
    if data is None:
        raise InvalidInput(f"the chain has no organisation {identifier.hex()}")
    found = decode(Organisation, data, STATE_VALUE_BYTES_MAX)
    if not found.is_active:
        raise InvalidInput(f"{found.name} is suspended; the members must resume it before a handover")
    return found


def successor_settings(successor: Home, listen: str) -> str:
    """Return the settings of a home that runs beside the successor's own and follows its node."""
    served = successor.config.observers.listen
    if not served or not Address.parse(served).port:
        raise ConfigError(
            'the new home follows your node as an observer: set observers.listen, such as "127.0.0.1:7426", and '
            "restart your node"
        )
    host, port = Address.parse(served)
    source = Address({"0.0.0.0": "127.0.0.1", "::": "::1"}.get(host, host), port)  # noqa: S104
    return (
        "# Port 0 is any free port, so that this home can run beside another.\n"
        '[client]\nlisten = "127.0.0.1:0"\n\n[ops]\nlisten = "127.0.0.1:0"\n\n'
        f'[vault]\nlisten = "{Address.parse(listen)}"\nops_listen = "127.0.0.1:0"\n\n'
        f'[observers.sources]\n"{successor.card.organisation.hex()}" = "{source}"\n'
    )
