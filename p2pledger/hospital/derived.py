"""Derive each service's settings from config.toml, so that an operator states every fact once.

Nothing here asks a node or writes a file. All functions raise ConfigError.
"""

import os
import re
from collections.abc import Iterator, Mapping
from copy import deepcopy
from pathlib import Path
from typing import Any

from msgspec import structs

from p2pledger.home.config import Address, Config
from p2pledger.home.home import Home
from p2pledger.home.hospital_settings import PartnerSection
from p2pledger.home.paths import exists
from p2pledger.network.outgoing_settings import OutgoingSection
from p2pledger.portal.options import PortalOptions, StaffOptions
from p2pledger.primitives.errors import ConfigError, InvalidInput
from p2pledger.service.register import Listing

_CUSTODIAN_ROLE = re.compile(r"(?<=://)(\w+)_custodian(?=@)")


def gateway_folder(home: Home) -> Path:
    """Return where the home's gateway has its keys and its state."""
    return _folder(home, home.config.hospital.gateway_folder, "gateway")


def own_gateway(home: Home) -> Path | None:
    """Return the folder of the gateway in [gateway], if it is on this machine."""
    return gateway_folder(home) if home.config.gateway and exists(gateway_folder(home) / "gateway.toml") else None


def portal_folder(home: Home) -> Path:
    """Return where the home's portal finds its settings and the genesis."""
    return _folder(home, home.config.hospital.portal_folder, "portal")


def _folder(home: Home, given: str, service: str) -> Path:
    root = Path(os.path.abspath(home.layout.root))  # Not resolved: the home may be a link to another disk.
    folder = (root / given).resolve() if given else root.with_name(f"{root.name}-{service}")
    if root.resolve().is_relative_to(folder):
        raise ConfigError(f"hospital.{service}_folder contains the home, whose keys the {service} must not get")
    return folder


def configured_services(config: Config) -> Iterator[Listing]:
    """Yield the services that the settings switch on, besides node and vault service."""
    if gateway := config.gateway:
        listen, ops = gateway.get("listen", "127.0.0.1:8443"), gateway.get("ops_listen", "127.0.0.1:7425")
        yield Listing("gateway", str(listen), bool(gateway.get("certificate")), gateway["base"], str(ops))
    if config.portal.base:
        yield Listing("portal", config.portal.listen, base=config.portal.base, ops_listen=config.portal.ops_listen)
    if config.staff.base:
        yield Listing("staff", config.staff.listen, base=config.staff.base)
    if config.adt.systems:
        yield Listing("adt", config.adt.listen, bool(config.adt.certificate))
    if config.notices.smtp:
        yield Listing("notices", config.notices.listen)
    if config.scim.base:
        yield Listing("scim", config.scim.listen, bool(config.scim.certificate), config.scim.base)


def record_numbers(config: Config) -> str:
    """Return the identifier system of the hospital's record numbers, or "" if the settings do not name it."""
    given, systems = config.hospital.record_numbers, sorted(set(config.adt.systems.values()))
    if given and systems and given not in systems:
        raise ConfigError(
            f"hospital.record_numbers = {given!r}, but adt.systems files admitted patients under {', '.join(systems)}; "
            "use the same system in both"
        )
    return given or (systems[0] if len(systems) == 1 and config.is_hospital else "")


def staff_options(home: Home) -> StaffOptions:
    """Return the staff server's options. Without [staff], its flags must supply the rest."""
    config, root = home.config, home.layout.root
    staff, hospital = config.staff, config.hospital
    shared = StaffOptions(staff.listen, staff.base, hospital.issuer, hospital.subject_claim, record_numbers(config))
    if not staff.base:
        return shared
    partners = dict(_partners(home))
    return structs.replace(
        shared,
        client_id=staff.client_id,
        client_secret=staff.client_secret and str(root / staff.client_secret),
        operators=staff.operators,
        vaults=(_own_vault(home), *(f"{one.vault}={name}" for name, one in partners.items() if one.vault)),
        published_vaults=tuple(name for name, one in partners.items() if not one.vault),
        names=tuple(str(root / file) for file in staff.names),
        portal=portal_url(config),
        proxied=staff.base.startswith("https:") if staff.proxied is None else staff.proxied,
        gateway=overlay_base(config),
        member_gateways=tuple(f"{name}={one.gateway}" for name, one in partners.items() if one.gateway),
        font=staff.font and str(root / staff.font),
    )


def portal_url(config: Config) -> str:
    """Return the URL of the portal's first page, or "" if there is no portal."""
    return config.portal.base and config.portal.base.rstrip("/") + "/"


def portal_options(home: Home) -> PortalOptions:
    """Return the portal's options. They name members by id, so that the portal can start while no node answers."""
    config, portal, own = home.config, home.config.portal, home.card.organisation.hex()
    if not portal.base:
        return PortalOptions(title=home.card.name)
    book, gateway = home.address_book, overlay_base(config)
    others = [f"{book.named(name).organisation.hex()}={one.portal}" for name, one in _partners(home) if one.portal]
    return PortalOptions(
        listen=portal.listen,
        ops_listen=portal.ops_listen,
        ops_allow_remote=config.ops.allow_remote,
        nodes=tuple(_nodes(home)),
        names=portal.names,
        proxied=portal.base.startswith("https:") if portal.proxied is None else portal.proxied,
        vaults=(_own_vault(home),),
        gateways=(f"{own}={gateway}",) if gateway else (),
        servers=(f"{own}={portal.base}", *others) if others else (),
        notices=f"http://{config.notices.listen}" if config.notices.smtp else "",
        title=portal.title or home.card.name,
        network=portal.network,
        outgoing=portal.outgoing or _shared_outgoing(config),
    )


def gateway_settings(home: Home) -> dict[str, Any]:
    """Return the contents of gateway.toml: [gateway], and whatever that section leaves out and the others imply."""
    config, given = home.config, home.config.gateway
    implied: dict[str, Any] = {
        "cors_origins": ["*"],
        "log_level": config.node.log_level,
        "log_format": config.node.log_format,
        "tokens": {"audience": given["base"]},
        "ledger": {"nodes": _nodes(home), "published": True, "office": _own_vault(home)},
    }
    if overlay_base(config):
        implied["portal"] = bool(config.portal.base or config.staff.base)
        if config.partners and "overlay" in given:
            implied["overlay"] = {"welcome": [name for name, _ in _partners(home)]}
    elif system := record_numbers(config):
        implied["vault"] = {"people": system}
    tables = {"houses": dict(_houses(home)), "store": _gateway_store(config)}
    tables["outgoing"] = {key: one for key, one in structs.asdict(_shared_outgoing(config)).items() if one}
    settings = _merged(
        _merged(implied | {name: one for name, one in tables.items() if one}, shared_facts(config)), given
    )
    if differing := list(differences(shared_facts(config), settings)):
        raise ConfigError(f"gateway.{differing[0]} differs from what [hospital] says; remove it from [gateway]")
    return settings


def shared_facts(config: Config) -> dict[str, Any]:
    """Return what [hospital] says that a gateway must not contradict, as gateway.toml would say it."""
    hospital = config.hospital
    return {"tokens": {"issuer": hospital.issuer, "subject_claim": hospital.subject_claim}} if hospital.issuer else {}


def differences(wanted: Mapping[str, Any], found: Mapping[str, Any]) -> Iterator[str]:
    """Yield the dotted names of the settings in `wanted` that `found` lacks, or has with another value."""
    for key, value in wanted.items():
        if isinstance(value, dict) and isinstance(found.get(key), dict):
            yield from (f"{key}.{inner}" for inner in differences(value, found[key]))
        elif value != found.get(key):
            yield key


def _merged(defaults: Mapping[str, Any], given: Mapping[str, Any]) -> dict[str, Any]:
    merged = dict(defaults)
    for key, value in given.items():
        are_tables = isinstance(value, dict) and isinstance(merged.get(key), dict)
        merged[key] = _merged(merged[key], value) if are_tables else deepcopy(value)
    return merged


def overlay_base(config: Config) -> str:
    """Return the base URL of the gateway in [gateway], or "" unless it stands in front of a FHIR server."""
    return str(config.gateway.get("base", "")) if config.gateway.get("mode", "overlay") == "overlay" else ""


def _partners(home: Home) -> Iterator[tuple[str, PartnerSection]]:
    for name, partner in home.config.partners.items():
        try:
            member = home.address_book.named(name)
        except InvalidInput as error:
            raise ConfigError(f"partners.{name}: {error}") from error
        if member.organisation == home.card.organisation:
            raise ConfigError(f"partners.{name} is your own organisation; list only other hospitals")
        yield member.name, partner


def _houses(home: Home) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the partners' gateways, each under its name in [gateway.houses], or else under one like its own."""
    given, systems = home.config.gateway.get("houses"), list(home.config.vault.shared_systems)
    tables = given.items() if isinstance(given, dict) else ()
    chosen = {str(table.get("member")): key for key, table in tables if isinstance(table, dict)}
    short = {name: re.sub("[^a-z0-9]+", "-", name.lower())[:32].strip("-") for name, _ in _partners(home)}
    for name, partner in _partners(home):
        if name in chosen and not partner.gateway and "base" not in dict(tables)[chosen[name]]:
            raise ConfigError(
                f"gateway.houses.{chosen[name]} needs the address of that partner's gateway: set 'gateway' under "
                f'[partners."{name}"]. If its records are in a vault, use [gateway.vault.custodians] instead'
            )
        if partner.gateway and (systems or name in chosen):
            is_usable = short[name] and [*short.values(), *chosen.values()].count(short[name]) == 1
            key = short[name] if is_usable else home.address_book.named(name).organisation.hex()
            yield chosen.get(name, key), {"member": name, "base": partner.gateway, "identifiers": systems}


def _nodes(home: Home) -> list[str]:
    own = home.config.own_node[:1] or [_fixed("client.listen", home.config.client_listen)]
    return [f"{own[0]}={home.node.hex()}", *(f"{at}={name}" for name, at in home.config.vault.nodes.items())]


def _own_vault(home: Home) -> str:
    return f"{_fixed('vault.listen', home.config.vault_listen)}={home.node.hex()}"


def _fixed(setting: str, listen: Address) -> Address:
    if not listen.port:
        raise ConfigError(f"{setting} has port 0, so the other services cannot find it; give it a fixed port")
    return listen.local


def _shared_outgoing(config: Config) -> OutgoingSection:
    for key in ("proxy_credentials", "certificate", "certificate_key", "authorities"):
        if (path := getattr(config.outgoing, key)) and not Path(path).is_absolute():
            raise ConfigError(
                f"outgoing.{key} = {path!r} is in the home, which gateway and portal cannot read; give an absolute path"
            )
    return config.outgoing


def _gateway_store(config: Config) -> dict[str, Any]:
    """Return the home's database with the gateway's role, as `store roles` names it. The password is never shared."""
    store, given = config.store, config.gateway.get("store")
    if not store.url or (isinstance(given, dict) and "url" in given):
        return {}
    url, count = _CUSTODIAN_ROLE.subn(r"\1_gateway", store.url)
    if not count:
        raise ConfigError(
            "the role in store.url is not named as 'p2pledger store roles' names it, so the gateway's is unknown; set "
            'gateway.store.url, to "" if the gateway is to keep its own files'
        )
    is_in_folder = Path(store.password_file).name == store.password_file
    schema = store.schema and store.schema.removesuffix("_custodian") + "_gateway"
    return structs.asdict(store) | {
        "url": url,
        "schema": schema,
        "password_file": store.password_file if is_in_folder else "",
    }
