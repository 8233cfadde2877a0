"""Work out where other machines reach a member's services, and publish that on the chain."""

import logging
from collections.abc import Callable

from p2pledger.chain.addresses import Addresses, Endpoint
from p2pledger.client.fresh import has_operation
from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.checks.addresses import bound_port
from p2pledger.execution.addresses import AddressesPublish
from p2pledger.home.config import Address
from p2pledger.home.home import Home
from p2pledger.primitives.errors import Code, InvalidInput, Refused

_log = logging.getLogger("p2pledger")


async def publish_addresses(
    ledger: LedgerClient, home: Home, addresses: Addresses, warn: Callable[[str], None] = _log.warning
) -> None:
    """Replace the member's addresses on the chain. Raises InvalidInput, or what a submission does."""
    if not await has_operation(ledger, AddressesPublish):
        raise InvalidInput(
            "publishing addresses needs protocol version 3 (see 'p2pledger chain upgrade status'). Until then, "
            "give your addresses to the other members, who list them in their settings"
        )
    try:
        await ledger.submit(AddressesPublish(home.node, addresses), cosigners=[home.keys.node])
    except Refused as refusal:
        if refusal.code is Code.E_NOT_OWNER:
            warn("run this in the home of your current validator; after 'member replace', wait for the change")
        raise


def listening_addresses(home: Home, host: str, warn: Callable[[str], None] = _log.warning) -> dict[str, str]:
    """Return the addresses at `host` of the services that can be reached there, by service."""
    config, host = home.config, host.strip("[]")
    is_local = Endpoint.parse(str(Address(host, 1))).is_loopback
    is_observer = bool(config.observers.sources) and not config.signer.at
    settings = {
        "p2p": ("", "") if is_observer else (config.p2p.listen, config.p2p.advertise),
        "client": (config.client.listen, config.client.advertise),
        "observers": (config.observers.listen, config.observers.advertise),
        "vault": (config.vault.listen, ""),
    }
    found: dict[str, str] = {}
    for service, (listen, advertise) in settings.items():
        if advertise:
            found[service] = advertise
        elif listen:
            address = Address.parse(listen)
            port = address.port or bound_port(home, service)
            if port and (is_local or not address.is_loopback):
                found[service] = str(Address(host, port))
            else:
                warn(f"{service} is not published, because other machines cannot reach {service}.listen = {listen!r}")
    return found
