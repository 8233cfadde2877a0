"""Prepare all services that config.toml switches on: their folders, databases and published addresses."""

from collections.abc import Iterator
from urllib.parse import urlsplit

from p2pledger.chain.addresses import Addresses, Endpoint
from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.checks.readers import own_publication
from p2pledger.custodian.service.database import custodian_of
from p2pledger.custodian.staff.console_key import console_key
from p2pledger.custodian.staff.list_file import StaffFiles
from p2pledger.custodian.staff.list_report import report_on
from p2pledger.home.config import Address
from p2pledger.home.home import Home
from p2pledger.home.paths import exists
from p2pledger.hospital.addresses import listening_addresses, publish_addresses
from p2pledger.hospital.derived import configured_services, gateway_folder
from p2pledger.hospital.services import check_sections
from p2pledger.hospital.store_owners import owners_of
from p2pledger.primitives.errors import ConfigError
from p2pledger.sdk.connector import Connector
from p2pledger.service.database import admin

_Step = tuple[str, str]


def set_up(connection: Connector, *, offline: bool) -> dict[str, object]:
    """Take the steps that are not done yet, and return the outcome of each. `offline` only writes the folders."""
    home = connection.home()
    if not home.config.is_hospital:
        raise ConfigError(
            f"{home.layout.config} has no section [hospital]. The guide 'Set up a whole hospital' has an example"
        )
    check_sections(connection)
    steps = {} if offline else dict(_check_staff_list(connection, home))
    try:
        steps.update(_write_folders(home))
    except OSError as error:
        raise ConfigError(
            f"{error.filename} cannot be written: {error.strerror}. Create its folder for this user, or set "
            "hospital.gateway_folder and hospital.portal_folder"
        ) from error
    if not offline:
        steps.update(_prepare_databases(connection, home))
        if home.config.hospital.host and not home.config.vault.own_node:
            steps["addresses"] = _publish(connection, home)
    return steps | _to_pass_on(home)


def _check_staff_list(connection: Connector, home: Home) -> Iterator[_Step]:
    path = home.layout.root / home.config.vault.staff
    if exists(path):
        if problem := report_on(lambda: StaffFiles.read(path).examine(path), connection.session.now_ms()).problem:
            raise ConfigError(problem)
        yield "staff list", str(path)
    elif not (home.config.scim.base or home.config.vault.own_node):
        connection.session.say(f"warning: no member of staff can read a chart until you list them in {path}")


def _write_folders(home: Home) -> Iterator[_Step]:
    from p2pledger.gateway.folder import authorise
    from p2pledger.hospital import derived, folders

    if _has_gateway(home):
        has_changed = folders.write_gateway_folder(home)
        if (key := folders.gateway_key(home)).hex() not in home.config.vault.gateways.values():
            authorise(home.layout.config, key)
        yield "gateway's folder", f"{derived.gateway_folder(home)} ({'written' if has_changed else 'unchanged'})"
    elif home.config.gateway:
        yield "gateway's folder", f"none here; to run a gateway, copy its keys to {derived.gateway_folder(home)}"
    if home.config.portal.base:
        has_changed = folders.write_portal_folder(home)
        yield "portal's folder", f"{derived.portal_folder(home)} ({'written' if has_changed else 'unchanged'})"
    for file in folders.remove_unused(home):
        yield f"{file.stem}'s folder", f"{file} is deleted, so the {file.stem} is switched off; its data stays"


def _has_gateway(home: Home) -> bool:
    """Tell whether a gateway is to run here. A further machine runs one only if it was given the first one's keys."""
    from p2pledger.gateway.folder import STAFF

    return bool(home.config.gateway) and (not home.config.vault.own_node or exists(gateway_folder(home) / STAFF))


def _prepare_databases(connection: Connector, home: Home) -> Iterator[_Step]:
    for name, owner in zip(("database", "gateway's database"), owners_of(home), strict=False):
        if (stores := owner.stores).server is not None:
            admin.upgrade(stores.main)
            yield name, str(stores.server)
            if stores.embedded():
                connection.session.say(
                    f"The data is still in {stores.root}. Stop the services, and run 'p2pledger store move' first."
                )


def _publish(connection: Connector, home: Home) -> str:
    texts = listening_addresses(home, home.config.hospital.host, connection.session.say)
    if (base := urlsplit(home.config.gateway.get("base", ""))).hostname:
        texts["gateway"] = str(Address(base.hostname, base.port or (443 if base.scheme == "https" else 80)))
    addresses = Addresses(**{service: Endpoint.parse(text) for service, text in texts.items()})

    async def work(ledger: LedgerClient) -> str:
        published = await own_publication(home, ledger)
        if published is not None and (published.node, published.addresses) == (home.node, addresses):
            return "unchanged"
        await publish_addresses(ledger, home, addresses, connection.session.say)
        return "published"

    outcome = connection.ask(connection.organisation().account, work)
    return f"{', '.join(f'{service} {text}' for service, text in texts.items())} ({outcome})"


def _to_pass_on(home: Home) -> dict[str, object]:
    """Return what the operator must tell the proxy, the identity provider and partner hospitals."""
    from p2pledger.hospital.folders import gateway_key

    found: dict[str, object] = {
        one.kind: f"listens on {one.listen}" + (f", for {one.base}" if one.base else "")
        for one in configured_services(home.config)
    }
    if home.config.staff.base:
        from p2pledger.portal.staff.sign_in import RETURN_PATH

        found["redirect URI"] = home.config.staff.base.rstrip("/") + RETURN_PATH
    keys = [console_key(custodian_of(home)).public, *([gateway_key(home)] if _has_gateway(home) else [])]
    return found | {"keys for partners": [key.hex() for key in keys]}
