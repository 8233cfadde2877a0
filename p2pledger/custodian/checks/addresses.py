"""Check, for `p2pledger doctor`, that the addresses which this member has published still lead to it.

An address that does not answer from here may still be right, because a service is stopped or a router does not send a
machine's packets back to it. So it counts as outdated only if the settings do not explain it either.
"""

import json
import socket
from collections.abc import Mapping
from contextlib import suppress

import trio

from p2pledger.chain.addresses import Endpoint
from p2pledger.client.discovery import presented_keys
from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.checks.checkup import Checkup
from p2pledger.execution import keys
from p2pledger.execution.addresses import AddressesPublish, Publication, decode_publication
from p2pledger.home.config import Address
from p2pledger.home.home import Home
from p2pledger.home.paths import exists
from p2pledger.primitives.errors import P2PLedgerError

ANSWER_S = 5.0
_PUBLISH = "run 'p2pledger member publish --host HOST' in this home"


async def check_addresses(home: Home, ledger: LedgerClient | None, now_ms: int) -> Checkup:
    """Compare the member's published addresses with where its node and vault service are."""
    checkup = Checkup(home.card.name)
    if ledger is None:
        return checkup
    try:
        published = decode_publication(await ledger.current(keys.addresses(home.card.organisation)))
        if published is None and home.config.p2p.advertise and await ledger.can(AddressesPublish):
            checkup.note("it has published no addresses, so others know only what their settings list", _PUBLISH)
    except P2PLedgerError as error:
        checkup.note(f"its published addresses were not checked: {error}", "run 'p2pledger doctor' again later")
        return checkup
    if published is None:
        return checkup
    if published.node == home.node:
        if outdated := await outdated_addresses(home, published):
            checkup.fail(
                f"its published addresses do not lead to this machine: {', '.join(outdated)}",
                f"{_PUBLISH}. If they are right and this machine is behind NAT, set 'p2p.advertise' and "
                "'client.advertise' to them",
            )
    elif exists(home.layout.vault_lock) or await _has_replaced(home, published, ledger):
        checkup.fail("its published addresses are those of another machine, so readers do not come here", _PUBLISH)
    return checkup


async def _has_replaced(home: Home, published: Publication, ledger: LedgerClient) -> bool:
    await ledger.update_epochs()
    validators = ledger.epochs.charters.newest.validators
    return validators.of_node(home.node) is not None and validators.of_node(published.node) is None


async def outdated_addresses(home: Home, published: Publication) -> list[str]:
    """Return the services, each with its published address, that cannot be where that address says."""
    config = home.config
    settings = {
        "p2p": (config.p2p.listen, config.p2p.advertise),
        "client": (config.client.listen, config.client.advertise),
        "observers": (config.observers.listen, config.observers.advertise),
        "vault": (config.vault.listen, ""),
    }
    endpoints: dict[str, Endpoint] = {one: at for one in settings if (at := getattr(published.addresses, one))}
    reached = await _reached(home, endpoints)
    behind_nat = {Address.parse(advertise).host.lower() for _, advertise in settings.values() if advertise}
    own_hosts = behind_nat | {endpoints[service].host for service in reached}

    async def is_explained(service: str, at: Endpoint) -> bool:
        listen, advertise = settings[service]
        if not exists(home.layout.vault_lock if service == "vault" else home.layout.lock):
            return True  # The service runs on another machine, or has never run.
        if advertise:
            return Address.parse(advertise.lower()) == (at.host, at.port)
        is_local = await _is_local(at.host)
        if service == "vault" and at.host in behind_nat and not is_local:
            return True
        return bool(listen) and _port(home, service, listen) in (0, at.port) and (is_local or at.host in own_hosts)

    return [f"{one} {at}" for one, at in endpoints.items() if one not in reached and not await is_explained(one, at)]


async def _reached(home: Home, endpoints: Mapping[str, Endpoint]) -> set[str]:
    """Return the services whose address accepts a connection, and does not prove another node's key."""
    reached = set[str]()

    async def visit(service: str, at: Endpoint) -> None:
        with trio.move_on_after(ANSWER_S), suppress(OSError):
            await (await trio.open_tcp_stream(at.host, at.port)).aclose()
            presented = await presented_keys([(at.host, at.port)]) if service == "client" else {}
            if set(presented.values()) <= {home.node}:
                reached.add(service)

    async with trio.open_nursery() as nursery:
        for service, at in endpoints.items():
            nursery.start_soon(visit, service, at)
    return reached


async def _is_local(host: str) -> bool:
    """Return whether a host name or IP address belongs to this machine, which can then bind a socket to it."""
    with trio.move_on_after(ANSWER_S), suppress(OSError):
        for family, kind, _, _, address in await trio.socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM):
            with suppress(OSError), socket.socket(family, kind) as probe:
                probe.bind(address)
                return True
    return False


def _port(home: Home, service: str, listen: str) -> int:
    return Address.parse(listen).port or bound_port(home, service)


def bound_port(home: Home, service: str) -> int:
    """Return the port that a service with port 0 in its settings has bound, or 0 if it has not started."""
    file = home.layout.vault_ports if service == "vault" else home.layout.ports
    with suppress(OSError, ValueError, KeyError, TypeError):
        return int(json.loads(file.read_text())[service])
    return 0
