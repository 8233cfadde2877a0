"""The gateway's settings, read from `gateway.toml` in its folder. Paths in the file are relative to that folder."""

import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any, Literal
from urllib.parse import urlsplit

import msgspec
from msgspec import Meta

from p2pledger.gateway.r4 import DELETABLE, MAINTAINABLE, OVERLAY
from p2pledger.gateway.upstream.traits import ServerSection
from p2pledger.health.vocabulary import Role
from p2pledger.home.config import CONFIG_BYTES_MAX, Address, read_toml
from p2pledger.home.files import read_bounded
from p2pledger.home.settings_editor import put_setting
from p2pledger.home.store_settings import StoreSection
from p2pledger.moved import names_of
from p2pledger.network.outgoing_settings import OutgoingSection
from p2pledger.primitives.errors import ConfigError, InvalidInput
from p2pledger.service.http.auth.settings import TokensSection
from p2pledger.service.register import Listing
from p2pledger.service.role_limits import RoleLimitsSection, RoleLimitTable

FILE = "gateway.toml"
_STORE_VARIABLES = "P2PLEDGER_GATEWAY_STORE_"
"""Their names differ from a home's, so that a gateway can never pick up the custodian's role."""
STORE_PASSWORD = f"{_STORE_VARIABLES}PASSWORD"
WORKERS_MAX = 8
"""A node accepts 16 sessions of one key, and an organisation should be able to run two gateways."""
OWN_VAULT = "vault"
"""The name of our own vault as a source of a merged chart."""
_SOURCE_NAME = "^[a-z0-9-]{1,32}$"
_ORIGIN = re.compile(r"\*|(?!https://.*:443$|http://.*:80$)[a-z][a-z0-9+.-]*://([a-z0-9._-]+|\[[0-9a-f:]+\])(:\d+)?")
Seconds = Annotated[float, Meta(gt=0, le=3600)]


class _Section(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The base of every table in the file, which rejects unknown settings."""


class LedgerSection(_Section, frozen=True):
    """How the gateway reaches its own organisation's services. NODE is a member's name or a node key."""

    nodes: Annotated[tuple[str, ...], Meta(min_length=1)]
    """Client ports of nodes, as HOST:PORT=NODE. Your own node is preferred; the others are used while it is down or
    behind. An entry without =NODE also adds the other validators, at the addresses that they publish.
    """
    office: str
    """The address of your vault service, as HOST:PORT=NODE."""
    offices: tuple[str, ...] = ()
    """The addresses of your further vault services (`vault serve --instance`), which are used if that one fails."""
    published: bool = False
    """Whether to add the other validators at the addresses that they have published by the time of the start. Unlike
    an entry without =NODE, this needs no node to answer then.
    """


class OAuthSection(_Section, frozen=True):
    """How the gateway gets tokens for the upstream server (OAuth client credentials). Give a secret or a key."""

    token_url: str
    """The URL of the token endpoint."""
    client_id: str
    """The gateway's client id there."""
    client_secret: str = ""
    """A file with the client secret."""
    auth_method: Literal["client_secret_basic", "client_secret_post"] = "client_secret_basic"
    """Whether the secret is sent in the Authorization header or in the body."""
    private_key: str = ""
    """A file with an RSA or EC private key for `private_key_jwt`, as PEM or JWK. For Entra ID and AD FS, put the
    certificate into the same PEM file.
    """
    key_id: str = ""
    """The `kid` under which the public key is registered. Empty: the JWK's own, or else the key's thumbprint."""
    algorithm: Literal["", "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512"] = ""
    """The signature algorithm. Empty: the JWK's own, or else RS384 or the one that suits the key's curve."""
    scope: str = ""
    """The scopes to ask for, separated by spaces, such as `system/*.cruds`."""


class GoogleSection(_Section, frozen=True):
    """How the gateway authenticates to Google's Cloud Healthcare API. Needs the extra `google`."""

    key: str = ""
    """A file with a service account's key, as JSON. Empty: Application Default Credentials, such as the service account
    of this machine.
    """


class AwsSection(_Section, frozen=True):
    """How the gateway signs its requests to AWS HealthLake. Needs the extra `aws`."""

    region: Annotated[str, Meta(pattern="^[a-z0-9-]*$")] = ""
    """The data store's region. Empty: the one in the host name of `overlay.upstream`."""
    credentials: str = ""
    """A file with access keys, in the format of `~/.aws/credentials`. Empty: wherever AWS's own tools look, such as the
    environment or the role of this machine.
    """
    profile: str = ""
    """The profile to use. Empty: the default one."""


class DeleteSection(_Section, frozen=True):
    """Which records staff may delete from the upstream server. Sensitive records are never deleted."""

    types: tuple[str, ...] = ()
    """The resource types that can be deleted, such as `Observation`. Empty: none."""
    server_checks_references: bool = True
    """Whether the upstream server refuses to delete a record that another refers to, as HAPI does. That refusal could
    reveal a hidden record, so only somebody who may read the patient's whole chart can then delete.
    """


class OverlaySection(_Section, frozen=True):
    """The upstream FHIR server. Required in overlay mode."""

    upstream: str
    """The base URL of the upstream server."""
    people: str = ""
    """The identifier system under which its patient ids are listed in your identifier table. Empty: its base URL."""
    authorization: str = ""
    """A file with the value of the Authorization header to send to the upstream server. It is read again every few
    seconds and after a 401, so another program can renew the token.
    """
    oauth: OAuthSection | None = None
    server: ServerSection = ServerSection()
    google: GoogleSection | None = None
    aws: AwsSection | None = None
    delete: DeleteSection = DeleteSection()
    directory_writes: tuple[str, ...] = ()
    """The types of [the directory](fhir-writes.md#the-directory) that staff may create and change, such as
    `Practitioner`. Every token with a write scope for such a type, or for all types, gains this power. Empty: only the
    status of a slot can be changed.
    """
    enrol: bool = True
    """Whether the gateway enrols the upstream server's patients at first sight and follows `Patient.link`. If not, it
    serves only the patients in your identifier table.
    """
    test_patient: str = ""
    """The upstream id of a test patient. `gateway check` reads this chart, and `/readyz` its Patient resource; neither
    shows or logs the records. Empty: they search for an id that does not exist.
    """
    welcome: tuple[str, ...] = ()
    """Members whose staff may read here through their own gateways. Consents decide what they see."""

    def server_settings(self) -> ServerSection:
        """Return `server`, with a cloud's profile in place of `generic` if the credentials are for that cloud."""
        if self.server.profile != "generic" or (self.google is None and self.aws is None):
            return self.server
        return msgspec.structs.replace(self.server, profile="google" if self.aws is None else "healthlake")


class CustodianSection(_Section, frozen=True):
    """Another custodian whose vault is read too. It must list this gateway in its `vault.partners`."""

    office: str
    """The address of its vault service, as HOST:PORT=NODE."""
    people: str
    """The identifier system under which its patient ids are listed in your identifier table."""
    stand_in: str = ""
    """The failover replica to use while that vault is down, as HOST:PORT=NODE: one of its `vault.stand_ins`."""
    offices: tuple[str, ...] = ()
    """The addresses of its further vault services, which are used if `office` fails."""


class RemoteGatewaySection(_Section, frozen=True):
    """Another member whose gateway your staff can read from, at `/at/NAME`. It must list you in `overlay.welcome`."""

    member: str
    """Its name in the consortium."""
    base: str
    """The public base URL of its gateway."""
    people: str = ""
    """The identifier system under which its pids are listed in your identifier table, if they are."""
    identifiers: tuple[str, ...] = ()
    """Identifier systems that you both use, such as that of a national number. To find a patient who is not in your
    identifier table, the gateway sends that member the patient's identifiers in these systems, and the birth date.
    """
    merge: bool = False
    """Whether its records appear in your own charts. The values under `people` must then be your own patient ids."""


class VaultsSection(_Section, frozen=True):
    """Where the records are in vault mode."""

    people: str = ""
    """The identifier system under which your own patient ids are listed in your identifier table."""
    stand_in: str = ""
    """The failover replica to use while your vault is down, as HOST:PORT=NODE: one of your `vault.stand_ins`."""
    custodians: dict[str, CustodianSection] = msgspec.field(default_factory=dict)
    """Other custodians whose vaults are read too, each under a name of your choice."""
    merge: bool = False
    """In overlay mode, whether your charts include these vaults, and your own if `people` is set."""


class LimitsSection(_Section, frozen=True):
    """Limits on the load of each worker process. Those for one caller hold for the whole gateway."""

    requests: Annotated[int, Meta(ge=1, le=10_000)] = 200
    """Requests in progress at one time, from all callers together."""
    requests_of_one: Annotated[int, Meta(ge=1, le=10_000)] = 8
    """Requests in progress at one time from a single caller. Further ones wait their turn, for up to `request_s`."""
    records: Annotated[int, Meta(ge=1, le=100_000)] = 5_000
    """The most records that the gateway takes from the upstream server at once. A longer search of one patient is
    [read in parts](fhir-search.md#long-charts), without a total. A longer list across patients is refused.
    """
    counted_records: Annotated[int, Meta(ge=1, le=100_000)] = 100_000
    """A search of one patient has no total if it finds more visible records of one type than this, or than `records`.
    Each record that is counted must be fetched and labelled, so 200 makes long charts open faster.
    """
    patients: Annotated[int, Meta(ge=1, le=100_000)] = 1_000
    """The most patients whose records one search may find. The consents of each are checked for its first page."""
    listed_records: Annotated[int, Meta(ge=1, le=100_000)] = 499
    """To label a result, visit or order, the gateway lists the patient's records that may refer to it, up to this
    many of each type. Beyond that it searches for references, which misses those in extensions. Raise it if you have
    such references, or a server without those searches; every answer then costs more."""
    memory_mib: Annotated[int, Meta(ge=16, le=65_536)] = 128
    """Total size of the records that all requests may hold, as sent. An eighth as much again is kept in parsed form
    between requests. The process needs several times as much memory.
    """
    exports_mib: Annotated[int, Meta(ge=1, le=16_777_216)] = 1_024
    """Total size of the stored bulk exports. Each is kept for a day, unless its client deletes it."""
    document_mib: Annotated[int, Meta(ge=16, le=2_048)] = 256
    """The most [file content](fhir-documents.md#large-files) that one request may write or read. While a request
    lasts, its files are kept encrypted in the gateway's folder.
    """
    request_s: Seconds = 10.0
    """The time limit for answering one request. A search that goes through a long chart gets a further second for every
    1,000 records, up to a minute.
    """
    decision_s: Seconds = 2.0
    """How long to wait for the chain's decision at one node. If a second node does not decide either, your own staff's
    accesses are decided locally and journalled until the chain is back.
    """
    upstream_s: Seconds = 8.0
    """The timeout of one request to the upstream server."""
    check_s: Seconds = 3.0
    """How long `/readyz` and `gateway check` wait for each service. They ask all services at once."""


class LeasesSection(_Section, frozen=True):
    """In overlay mode, the chain decides once for each reader, patient and purpose, and not for each read."""

    length_s: Annotated[float, Meta(ge=0, le=300)] = 300.0
    """How long a lease lasts, unless the reader's token or the chain parameter `lease_ms` ends it sooner. 0: send a
    transaction for each read.
    """
    trust_s: Annotated[float, Meta(ge=0, le=1)] = 1.0
    """The longest time between a revocation at your node and the last answer, and for which a reader's searches share
    label lookups. 0: ask the node before every answer, and share nothing.
    """


class ExportsSection(_Section, frozen=True):
    """Where the files of [bulk exports](fhir-export.md) are kept. They are encrypted."""

    store: str = ""
    """s3://BUCKET/PREFIX, with a prefix of its own, or a folder. Empty: `exports/` in the gateway's folder. With
    `store.url`, exports are refused until this names a place that all gateways share. A bucket needs the extra `s3`.
    """
    s3_endpoint: str = ""
    """The URL of an S3-compatible store, such as https://s3.example.org. Leave it empty for Amazon S3."""
    s3_region: str = "us-east-1"
    """The region of the S3 bucket, which is used to sign requests."""


class GatewayConfig(_Section, frozen=True):
    """All settings of one gateway."""

    base: str
    """The gateway's public base URL, such as https://fhir.city.example/r4."""
    tokens: TokensSection
    ledger: LedgerSection
    mode: Literal["overlay", "vault"] = "overlay"
    """Whether the records are on an upstream FHIR server (overlay) or in vaults."""
    overlay: OverlaySection | None = None
    vault: VaultsSection = VaultsSection()
    houses: dict[Annotated[str, Meta(pattern=_SOURCE_NAME)], RemoteGatewaySection] = msgspec.field(default_factory=dict)
    """Other members' gateways, each under a name of your choice."""
    services: dict[str, RoleLimitsSection] = msgspec.field(default_factory=dict)
    """Limits for programs that sign in by themselves, by the `sub` claim of their tokens. They must be on the staff
    list too.
    """
    roles: dict[Role, RoleLimitsSection] = msgspec.field(default_factory=dict)
    """Limits for people, by their role on the ledger. State these and `services` in config.toml instead."""
    relay: bool = False
    """Whether browsers can reach the nodes in `ledger.nodes` through the gateway, by a WebSocket at `/ledger/NODE`."""
    portal: bool = False
    """Whether the portal can show records from this gateway: to patients who sign with their key on the ledger, and to
    staff for whom your staff server signs with the organisation's key.
    """
    subscriptions: tuple[str, ...] = ()
    """The hosts that FHIR Subscriptions may notify, as `https://HOST` or `https://HOST:PORT`."""
    cors_origins: tuple[str, ...] = ()
    """The origins whose browser applications may call the gateway, as `https://HOST` or `https://HOST:PORT`, or `*` for
    all. They still need a token. The two discovery documents are open to every origin.
    """
    versioned_locations: bool = False
    """Whether the location of a new record ends with its version, as R4 prescribes and most servers do. It is off by
    default, because programs that were written for earlier releases take the record's id from the end.
    """
    listen: str = "127.0.0.1:8443"
    """The address of the FHIR interface. It must be loopback unless `certificate` is set."""
    workers: Annotated[int, Meta(ge=1, le=WORKERS_MAX)] = 1
    """How many processes share `listen`; use up to one for each core. Each caller is served by one of them."""
    ops_listen: str = "127.0.0.1:7425"
    """The address for health checks and metrics. It has no authentication, so it must normally be loopback."""
    ops_allow_remote: bool = False
    """Whether `ops_listen` may be another address. Set it only if a firewall or a network policy protects the port."""
    certificate: str = ""
    """A PEM file with the TLS certificate and key. Without one, run the gateway behind a TLS proxy."""
    certificate_key: str = ""
    """A PEM file with the certificate's key, if that is not in `certificate`."""
    outgoing: OutgoingSection = OutgoingSection()
    leases: LeasesSection = LeasesSection()
    limits: LimitsSection = LimitsSection()
    store: StoreSection = StoreSection()
    exports: ExportsSection = ExportsSection()
    log_level: Literal["debug", "info", "warning", "error"] = "info"
    """The least severe level that is logged."""
    log_format: Literal["json", "console"] = "json"
    """`json` for one object on each line, `console` for reading in a terminal."""

    @property
    def role_limits(self) -> RoleLimitTable:
        """The gateway's own limits, which override the hospital's."""
        return RoleLimitTable(self.services, self.roles)

    @property
    def upstream(self) -> str | None:
        """The base URL of the server that has our records, or None in vault mode."""
        return self.overlay.upstream.rstrip("/") if self.mode == "overlay" and self.overlay is not None else None

    @property
    def people(self) -> str:
        """The identifier system of the FHIR ids of our own patients."""
        if self.overlay is None or self.upstream is None:
            return self.vault.people
        return self.overlay.people or self.upstream

    @property
    def path(self) -> str:
        """The path prefix of the FHIR interface, such as `/r4`."""
        return urlsplit(self.base).path.rstrip("/")

    @property
    def listing(self) -> Listing:
        """Where `doctor` finds the gateway."""
        return Listing("gateway", self.listen, bool(self.certificate), self.base, self.ops_listen)


def load_config(folder: Path, overrides: Mapping[str, str] | None = None) -> GatewayConfig:
    """Load the settings in a gateway's folder, and apply `overrides`, which are values by dotted name.

    Raises ConfigError with the setting, its value and the rule. The environment overrides `[store]` in the file.
    """
    path = folder / FILE
    settings = _read_settings(folder)
    _apply_store_variables(settings)
    for name, text in (overrides or {}).items():
        put_setting(settings, name.split("."), parse_value(text))
    return validate_config(settings, f"{path} with --set" if overrides else str(path))


def load_store_settings(folder: Path) -> StoreSection:
    """Load only `[store]`, so that a gateway whose other settings are broken can be backed up. Raises ConfigError."""
    try:
        settings = _read_settings(folder)
    except ConfigError:  # If the folder has used a server, `StoreFolder.checked` misses the URL and refuses.
        settings = {}
    _apply_store_variables(settings)
    try:
        return msgspec.convert(settings.get("store", {}), StoreSection)
    except msgspec.ValidationError as error:
        raise ConfigError(f"{folder / FILE}: store: {error}") from error


def _apply_store_variables(settings: dict[str, Any]) -> None:
    kinds = {_STORE_VARIABLES + one.name.upper(): one for one in msgspec.structs.fields(StoreSection)}
    for variable, text in os.environ.items():
        if variable in kinds:
            try:
                value = msgspec.convert(text, kinds[variable].type, strict=False)
            except msgspec.ValidationError as error:
                raise ConfigError(f"{variable}: {error}") from error
            put_setting(settings, ["store", kinds[variable].name], value)
        elif variable.startswith(_STORE_VARIABLES) and variable != STORE_PASSWORD:
            raise ConfigError(f"{variable} is not a known variable; there are {', '.join([*kinds, STORE_PASSWORD])}")


def _read_settings(folder: Path) -> dict[str, Any]:
    path = folder / FILE
    try:
        data = read_bounded(path, CONFIG_BYTES_MAX)
    except FileNotFoundError as error:
        raise ConfigError(f"{path} does not exist; create it with 'p2pledger gateway init {folder}'") from error
    except InvalidInput as error:
        raise ConfigError(str(error)) from error
    return read_toml(data, str(path))


def parse_value(text: str) -> Any:
    """Read the value of a --set option as TOML, such as a number or a list; anything else is a string."""
    try:
        return read_toml(f"value = {text}".encode(), "--set")["value"]
    except ConfigError:
        return text


def validate_config(settings: dict[str, Any], source: str) -> GatewayConfig:
    """Convert parsed settings into a GatewayConfig, and validate it. Raise ConfigError."""
    try:
        config = msgspec.convert(settings, GatewayConfig)
    except msgspec.ValidationError as error:
        raise ConfigError(f"{source}: {error}") from error
    _check_url("base", config.base, ("https", "http"))
    config.store.check()
    if "://" in config.exports.store and not config.exports.store.startswith("s3://"):
        raise ConfigError("exports.store must be s3://BUCKET/PREFIX or a folder; put a server's URL into s3_endpoint")
    if config.overlay is not None:
        _check_url("overlay.upstream", config.overlay.upstream, ("https", "http"))
        _check_credentials(config.overlay)
        config.overlay.server.check()
        _check_among("overlay.delete.types", config.overlay.delete.types, DELETABLE)
        _check_among("overlay.directory_writes", config.overlay.directory_writes, MAINTAINABLE)
    elif config.mode == "overlay":
        raise ConfigError(
            "overlay.upstream is missing: set it (--upstream) to the base URL of your FHIR server, or set mode to vault"
        )
    _check_url("tokens.issuer", config.tokens.issuer, ("https",))
    for name, remote in config.houses.items():
        _check_url(f"houses.{name}.base", remote.base, ("https",))
        if not remote.people and not remote.identifiers:
            raise ConfigError(f"houses.{name} has no way to find a patient there; set its identifiers or people")
    if config.mode == "overlay" and config.vault.merge:
        _check_merged_vaults(config)
    for origin in config.cors_origins:
        if not _ORIGIN.fullmatch(origin):
            raise ConfigError(
                f"cors_origins has {origin!r}; write an origin as browsers send it, such as https://app.example.org: "
                "in lower case, without a path, a trailing slash or the default port"
            )
    for origin_url in config.subscriptions:
        _check_url("subscriptions", origin_url, ("https",))
    check_role_limits(config.role_limits)
    listen = Address.parse(config.listen)
    if not listen.is_loopback and not config.certificate:
        raise ConfigError(f"listen = {config.listen!r}: without a certificate the gateway listens on loopback only")
    if not (Address.parse(config.ops_listen).is_loopback or config.ops_allow_remote):
        raise ConfigError(f"ops_listen = {config.ops_listen!r}: the ops port has no authentication; use loopback")
    return config


def _check_merged_vaults(config: GatewayConfig) -> None:
    """Require a unique, short name for each source, because the name becomes part of its records' ids."""
    names = [*config.vault.custodians, *([OWN_VAULT] if config.vault.people else []), *config.houses]
    for name in names:
        if not re.fullmatch(_SOURCE_NAME, name) or names.count(name) > 1:
            raise ConfigError(
                f"with vault.merge, {name!r} cannot name a source: use up to 32 of a-z, 0-9 and the hyphen, "
                f"and another name for each of houses and vault.custodians ({OWN_VAULT!r} is your own vault)"
            )


def _check_credentials(overlay: OverlaySection) -> None:
    methods = [f"overlay.{name}" for name in ("authorization", "oauth", "google", "aws") if getattr(overlay, name)]
    if len(methods) > 1:
        raise ConfigError(f"{methods[0]} and {methods[1]} are both set; remove one of them")
    if overlay.google is not None or overlay.aws is not None:
        _check_url("overlay.upstream", overlay.upstream, ("https",))
    if overlay.oauth is None:
        return
    if bool(overlay.oauth.client_secret) == bool(overlay.oauth.private_key):
        raise ConfigError("overlay.oauth needs either client_secret or private_key, but not both")
    # A token endpoint may have a query (RFC 6749, section 3.2).
    _check_url("overlay.oauth.token_url", overlay.oauth.token_url.partition("?")[0], ("https",))


def check_role_limits(limits: RoleLimitTable) -> None:
    """Raise ConfigError for a resource type that no gateway serves, or a role that is declared as a source."""
    for name, one in limits.by_setting().items():
        _check_among(f"{name}.types", one.types, [*OVERLAY.types])
        if one.source is not None and name.startswith("roles."):
            raise ConfigError(f"{name}.source: only a program under [services] can be a source")


def _check_among(setting: str, types: Sequence[str], allowed: Sequence[str]) -> None:
    for name in types:
        if name not in allowed:
            raise ConfigError(f"{setting} has {name!r}, and can have {', '.join(allowed)}")


def _check_url(name: str, url: str, schemes: Sequence[str]) -> None:
    """Check that a URL has a host and one of these schemes. Plain HTTP to this machine is always allowed."""
    try:
        parts = urlsplit(url)
    except ValueError as error:
        raise ConfigError(f"{name} = {url!r}: {error}") from error
    is_loopback = parts.hostname in ("localhost", "127.0.0.1", "::1")
    if parts.scheme not in schemes and not (is_loopback and parts.scheme == "http"):
        raise ConfigError(f"{name} = {url!r} is not an {' or '.join(schemes)} address")
    if not parts.hostname or parts.query or parts.fragment or parts.username or parts.password:
        raise ConfigError(f"{name} = {url!r} needs a host, and has no query, fragment or password")


__getattr__ = names_of(__name__)
