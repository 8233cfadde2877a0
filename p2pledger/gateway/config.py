"""The gateway's settings, `gateway.toml` in its folder; every other file is named in it relative to that folder."""

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any, Literal
from urllib.parse import urlsplit

import msgspec
from msgspec import Meta

from p2pledger.gateway.r4 import OVERLAY
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.vocabulary import Role
from p2pledger.node.config import CONFIG_BYTES_MAX, Address, read_toml
from p2pledger.node.home.home import read_bounded
from p2pledger.primitives.errors import ConfigError, InvalidInput

FILE = "gateway.toml"
_KNOWN = Literal["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "Ed25519"]
Seconds = Annotated[float, Meta(gt=0, le=3600)]


class _Section(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A table of the file."""


class LedgerSection(_Section, frozen=True):
    """This house in the consortium. NODE is a member's name, or a node's key."""

    nodes: Annotated[tuple[str, ...], Meta(min_length=1)]
    """Client ports, HOST:PORT=NODE: our own node first, then others for when it is silent."""
    office: str
    """The port of our vault service, HOST:PORT=NODE."""


class TokensSection(_Section, frozen=True):
    """The identity provider that the house has (OpenID Connect)."""

    issuer: str
    audience: str
    algorithms: tuple[_KNOWN, ...] = ("RS256", "PS256", "ES256", "ES384")
    patient_claim: str = "patient"
    """Whose chart a token is for, where it is for one."""


class OverlaySection(_Section, frozen=True):
    """The FHIR server behind."""

    upstream: str
    people: str = ""
    """The system of its patients' ids in the house's table of identifiers; empty: its address."""
    authorization: str = ""
    """File with the value of the header Authorization that it wants."""
    welcome: tuple[str, ...] = ()
    """Members whose people may ask here through their own gateways; consents decide what they see."""


class CustodianSection(_Section, frozen=True):
    """Another house whose vault is read as well; it lists our gateway in `vault.partners`."""

    office: str
    """The port of its vault service, HOST:PORT=NODE."""
    people: str
    """The system of its patients' ids in our house's table of identifiers."""
    stand_in: str = ""
    """The vault service that is asked while that one is silent, HOST:PORT=NODE: one of its `vault.stand_ins`."""


class HouseSection(_Section, frozen=True):
    """Another house whose gateway is asked for our staff, at `/at/NAME`. It names us in `overlay.welcome`."""

    member: str
    """Its name in the consortium."""
    base: str
    """The address by which clients know its gateway."""
    people: str
    """The system of its patients' ids in our house's table of identifiers."""


class VaultsSection(_Section, frozen=True):
    """Records in vaults."""

    people: str = ""
    """The system of our patients' ids in the house's table of identifiers."""
    stand_in: str = ""
    """The vault service that is asked while ours is silent, HOST:PORT=NODE: one of our `vault.stand_ins`."""
    custodians: dict[str, CustodianSection] = msgspec.field(default_factory=dict)
    """By a name of your choice."""


class RemitSection(_Section, frozen=True):
    """What some readers may ask for; consents decide within it."""

    types: tuple[str, ...] = ()
    """Of resources; empty: all."""
    months: Annotated[int, Meta(ge=0, le=1_200)] = 0
    """Only records of so many months up to now; 0: of all times."""
    purposes: tuple[Purpose, ...] = ()
    """Purposes of use; the first one is meant where a request names none. Empty: any."""


class LimitsSection(_Section, frozen=True):
    """What one gateway takes on."""

    requests: Annotated[int, Meta(ge=1, le=10_000)] = 200
    requests_of_one: Annotated[int, Meta(ge=1, le=10_000)] = 8
    records: Annotated[int, Meta(ge=1, le=100_000)] = 5_000
    """That the server behind may have for one search."""
    memory_mib: Annotated[int, Meta(ge=16, le=65_536)] = 128
    """Of records in work, as they are sent: all requests together. The process needs several times as much."""
    request_s: Seconds = 10.0
    decision_s: Seconds = 2.0
    """Without a decision of the chain for so long, the house's own staff goes on by the journal."""
    upstream_s: Seconds = 8.0


class GatewayConfig(_Section, frozen=True):
    """All settings."""

    base: str
    """The address by which clients know the gateway, such as https://fhir.city.example/r4."""
    tokens: TokensSection
    ledger: LedgerSection
    mode: Literal["overlay", "vault"] = "overlay"
    """Whether records lie at a FHIR server or in vaults."""
    overlay: OverlaySection | None = None
    vault: VaultsSection = VaultsSection()
    houses: dict[Annotated[str, Meta(pattern="^[a-z0-9-]{1,32}$")], HouseSection] = msgspec.field(default_factory=dict)
    """Other houses, by a name of your choice."""
    services: dict[str, RemitSection] = msgspec.field(default_factory=dict)
    """Programs that sign in by themselves, by the `sub` of their tokens. They are on the staff list, too."""
    roles: dict[Role, RemitSection] = msgspec.field(default_factory=dict)
    """People with this role of the ledger."""
    relay: bool = False
    """Whether browsers reach the nodes of `ledger.nodes` through the gateway, at `/ledger/NODE`."""
    subscriptions: tuple[str, ...] = ()
    """Where clients may have themselves told of news: `https://HOST`, with `:PORT` where it is another."""
    listen: str = "127.0.0.1:8443"
    ops_listen: str = "127.0.0.1:7425"
    certificate: str = ""
    """PEM file with certificate and key; without one the gateway listens on loopback only, behind a proxy."""
    limits: LimitsSection = LimitsSection()
    log_level: Literal["debug", "info", "warning", "error"] = "info"
    log_format: Literal["json", "console"] = "json"

    @property
    def path(self) -> str:
        """Where the FHIR interface begins: `/r4`."""
        return urlsplit(self.base).path.rstrip("/")


def load_config(folder: Path) -> GatewayConfig:
    """The settings in a gateway's folder; raises ConfigError with the setting, its value and the rule."""
    path = folder / FILE
    try:
        data = read_bounded(path, CONFIG_BYTES_MAX)
    except FileNotFoundError as error:
        raise ConfigError(f"{path} does not exist: p2pledger gateway init {folder}") from error
    except InvalidInput as error:
        raise ConfigError(str(error)) from error
    return checked(read_toml(data, str(path)), str(path))


def checked(settings: dict[str, Any], source: str) -> GatewayConfig:
    """Settings as they were read; raises ConfigError."""
    try:
        config = msgspec.convert(settings, GatewayConfig)
    except msgspec.ValidationError as error:
        raise ConfigError(f"{source}: {error}") from error
    _check_url("base", config.base, ("https", "http"))
    if config.overlay is not None:
        _check_url("overlay.upstream", config.overlay.upstream, ("https", "http"))
    elif config.mode == "overlay":
        raise ConfigError("overlay.upstream is missing: the address of the FHIR server behind")
    _check_url("tokens.issuer", config.tokens.issuer, ("https",))
    for name, house in config.houses.items():
        _check_url(f"houses.{name}.base", house.base, ("https",))
    for place in config.subscriptions:
        _check_url("subscriptions", place, ("https",))
    for name, remit in (*_named("services", config.services), *_named("roles", config.roles)):
        _check_types(name, remit.types)
    listen = Address.parse(config.listen)
    if not listen.is_loopback and not config.certificate:
        raise ConfigError(f"listen = {config.listen!r}: without a certificate the gateway listens on loopback only")
    if not Address.parse(config.ops_listen).is_loopback:
        raise ConfigError(f"ops_listen = {config.ops_listen!r}: the ops port asks nobody who they are; use loopback")
    return config


def _named(table: str, remits: Mapping[Any, RemitSection]) -> Iterator[tuple[str, RemitSection]]:
    return ((f"{table}.{name}", remit) for name, remit in remits.items())


def _check_types(name: str, types: Sequence[str]) -> None:
    unknown = sorted({*types} - {*OVERLAY.types})
    if unknown:
        raise ConfigError(f"{name}.types has {unknown[0]!r}, and can have {', '.join(OVERLAY.types)}")


def _check_url(name: str, url: str, schemes: Sequence[str]) -> None:
    """Plain HTTP may stay on this machine or in the house's own network; who signs tokens must be proven."""
    try:
        parts = urlsplit(url)
    except ValueError as error:
        raise ConfigError(f"{name} = {url!r}: {error}") from error
    is_near = parts.hostname in ("localhost", "127.0.0.1", "::1")
    if parts.scheme not in schemes and not (is_near and parts.scheme == "http"):
        raise ConfigError(f"{name} = {url!r} is no {' or '.join(schemes)} address")
    if not parts.hostname or parts.query or parts.fragment or parts.username or parts.password:
        raise ConfigError(f"{name} = {url!r} needs a host, and has no query, fragment or password")
