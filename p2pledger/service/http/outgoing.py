"""Decide how a request leaves the organisation's network: through which proxy, and with which client certificate.

Only settings choose a proxy, never variables such as `HTTPS_PROXY`, which are often set for a whole machine. And only
HTTPS goes through a proxy, in a tunnel, so that the proxy never sees a record or a token.
"""

import re
import ssl
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import cache
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from pathlib import Path

import httpx2
import msgspec
from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from p2pledger.client.expiry import NOTE_DAYS
from p2pledger.home.config import read_toml
from p2pledger.network.authorities import verifying_context
from p2pledger.network.outgoing_settings import OutgoingSection
from p2pledger.primitives.errors import ConfigError

_DOMAIN = re.compile(r"(?:\*?\.)?((?:[a-z0-9_-]+\.)*[a-z0-9_-]*[a-z][a-z0-9_-]*)\.?")
_PROXY_VARIABLES = ("HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy")
_CLIENT_USES = {ExtendedKeyUsageOID.CLIENT_AUTH, ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE}


def _ip_address(host: str) -> IPv4Address | IPv6Address | None:
    try:
        address = ip_address(host)
    except ValueError:
        return None
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address


@dataclass(frozen=True, slots=True)
class Hosts:
    """A set of domains with their subdomains, and of IP networks. Names are never resolved to match a network."""

    domains: tuple[str, ...] = ()
    networks: tuple[IPv4Network | IPv6Network, ...] = ()

    @classmethod
    def parse(cls, setting: str, patterns: Iterable[str]) -> "Hosts":
        """Read the entries of a setting. Raise ConfigError."""
        domains, networks = list[str](), list[IPv4Network | IPv6Network]()
        for pattern in patterns:
            if domain := _DOMAIN.fullmatch(pattern.lower()):
                domains.append(domain[1])
                continue
            try:
                networks.append(ip_network(pattern.strip("[]")))
            except ValueError as error:
                raise ConfigError(
                    f"{setting} has {pattern!r}; write one domain, IP address or network in each entry, without a "
                    "scheme or a port, such as city.example or 10.0.0.0/8"
                ) from error
        return cls(tuple(domains), tuple(networks))

    def __contains__(self, host: str) -> bool:
        if (address := _ip_address(host)) is not None:
            return any(address in network for network in self.networks)
        return f".{host.lower().rstrip('.')}".endswith(tuple(f".{domain}" for domain in self.domains))


_LOCAL = Hosts.parse("", ["localhost", "127.0.0.0/8", "::1", "0.0.0.0/8", "::", "169.254.0.0/16", "fe80::/10"])
"""Loopback and link-local addresses. At a proxy, they would mean the proxy's own machine or network."""


@dataclass(frozen=True, slots=True)
class Route:
    """How one server is reached."""

    is_proxied: bool = False
    has_certificate: bool = False


@dataclass(frozen=True, slots=True)
class ClientCertificate:
    """A certificate that identifies us to servers, with the TLS settings that present it."""

    leaf: x509.Certificate
    tls: ssl.SSLContext
    hosts: Hosts | None
    """The servers that may get it, or None for all that ask."""


@dataclass(frozen=True, slots=True)
class Outgoing:
    """The validated `[outgoing]` settings, with their files loaded. By default, every server is reached directly."""

    proxy: httpx2.Proxy | None = None
    no_proxy: Hosts = Hosts()
    certificate: ClientCertificate | None = None
    own_trust: ssl.SSLContext | None = None

    @property
    def tls(self) -> ssl.SSLContext:
        """The TLS settings for servers that get no client certificate."""
        return self.own_trust or _system_trust()

    def route(self, url: str | httpx2.URL) -> Route:
        """Return how the server of a URL is reached."""
        if self.proxy is None and self.certificate is None:
            return DIRECT
        parts, certificate = httpx2.URL(url), self.certificate
        if parts.scheme != "https":
            return DIRECT
        host = parts.raw_host.decode()
        return Route(
            is_proxied=self.proxy is not None and host not in _LOCAL and host not in self.no_proxy,
            has_certificate=certificate is not None and (certificate.hosts is None or host in certificate.hosts),
        )

    def describe(self, url: str) -> str:
        """Say how the server of a URL is reached, for operators."""
        route = self.route(url)
        way = f"through the proxy {self.proxy.url}" if self.proxy is not None and route.is_proxied else "directly"
        return way + (", with the client certificate" if route.has_certificate else "")

    def problem(self, now_s: float) -> str:
        """Return why servers will refuse the client certificate, or nothing."""
        if self.certificate is None:
            return ""
        leaf, now = self.certificate.leaf, datetime.fromtimestamp(now_s, UTC)
        if now > leaf.not_valid_after_utc:
            return f"outgoing.certificate expired on {leaf.not_valid_after_utc:%Y-%m-%d}; renew it"
        if now < leaf.not_valid_before_utc:
            return f"outgoing.certificate is not valid before {leaf.not_valid_before_utc:%Y-%m-%d %H:%M} UTC"
        with suppress(x509.ExtensionNotFound):
            if _CLIENT_USES.isdisjoint(leaf.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value):
                return "outgoing.certificate is not for clients; get one with the extended key usage clientAuth"
        return ""

    def warnings(self, environment: Mapping[str, str], now_s: float) -> Iterator[str]:
        """Yield what works today, but may not be what the operator expects."""
        ignored = [name for name in _PROXY_VARIABLES if environment.get(name)]
        if ignored and self.proxy is None:
            yield f"{ignored[0]} is set, but is not used. To send requests through a proxy, set outgoing.proxy."
        if self.certificate is not None:
            now, ends = datetime.fromtimestamp(now_s, UTC), self.certificate.leaf.not_valid_after_utc
            if now <= ends < now + timedelta(days=NOTE_DAYS):
                yield f"outgoing.certificate expires on {ends:%Y-%m-%d}. Renew it, and restart the service."


DIRECT = Route()
NO_SETTINGS = Outgoing()


def load_outgoing(settings: OutgoingSection, folder: Path) -> Outgoing:
    """Validate the settings, and load the files that they name, relative to `folder`. Raise ConfigError."""
    needs = {
        "proxy_credentials": "proxy",
        "no_proxy": "proxy",
        "certificate_key": "certificate",
        "certificate_hosts": "certificate",
    }
    for name, needed in needs.items():
        if getattr(settings, name) and not getattr(settings, needed):
            raise ConfigError(f"outgoing.{name} has no effect without outgoing.{needed}; set both, or neither")
    trust = _trust(settings, folder) if settings.authorities else None
    return Outgoing(
        _proxy(settings, folder, trust) if settings.proxy else None,
        Hosts.parse("outgoing.no_proxy", settings.no_proxy),
        _certificate(settings, folder) if settings.certificate else None,
        trust,
    )


def read_outgoing(path: Path | None) -> Outgoing:
    """Load the `[outgoing]` table of a TOML file, if one is given. Other tables are not read. Raise ConfigError."""
    if path is None:
        return NO_SETTINGS
    tables = read_toml(_read(path, "--outgoing"), str(path))
    if "outgoing" not in tables:
        raise ConfigError(f"{path} has no [outgoing] table")
    try:
        return load_outgoing(msgspec.convert(tables["outgoing"], OutgoingSection), path.parent)
    except msgspec.ValidationError as error:
        raise ConfigError(f"{path}, in [outgoing]: {error}") from error


def _proxy(settings: OutgoingSection, folder: Path, trust: ssl.SSLContext | None) -> httpx2.Proxy:
    # No error repeats the URL, because it may contain a password.
    if "@" in settings.proxy:
        raise ConfigError("outgoing.proxy has a login; put USER:PASSWORD into the file outgoing.proxy_credentials")
    form = re.fullmatch(r"https?://(?:[\w.-]+|\[[0-9a-fA-F:]+\])(?::(\d{1,5}))?/?", settings.proxy, re.ASCII)
    wrong = ConfigError("outgoing.proxy must have the form http://HOST:PORT or https://HOST:PORT")
    if form is None or not 0 < int(form[1] or 1) < 65_536:
        raise wrong
    try:
        url = httpx2.URL(settings.proxy)
    except httpx2.InvalidURL as error:
        raise wrong from error
    login = _login(folder / settings.proxy_credentials) if settings.proxy_credentials else None
    return httpx2.Proxy(url, auth=login, ssl_context=(trust or _system_trust()) if url.scheme == "https" else None)


def _login(path: Path) -> tuple[str, str]:
    text = _read(path, "outgoing.proxy_credentials").decode("utf-8-sig", "replace").rstrip("\r\n")
    user, colon, password = text.partition(":")
    if not (user and colon and text.isprintable()):
        raise ConfigError(f"outgoing.proxy_credentials: {path} must hold one line, USER:PASSWORD")
    return user, password


def _certificate(settings: OutgoingSection, folder: Path) -> ClientCertificate:
    path, key = folder / settings.certificate, folder / (settings.certificate_key or settings.certificate)
    try:
        leaf = x509.load_pem_x509_certificate(_read(path, "outgoing.certificate"))
    except (ValueError, x509.InvalidVersion) as error:
        raise ConfigError(f"outgoing.certificate: {path} must hold a certificate in PEM format") from error
    if b"PRIVATE KEY-----" not in _read(key, "outgoing.certificate_key"):
        raise ConfigError(f"{key} has no private key in PEM format; name its file in outgoing.certificate_key")
    tls = _trust(settings, folder)
    try:
        tls.load_cert_chain(path, key, password=b"")  # Without a password, OpenSSL would prompt for one.
    except OSError as error:
        raise ConfigError(
            f"the key in {key} is encrypted, or does not belong to the first certificate in outgoing.certificate"
        ) from error
    hosts = Hosts.parse("outgoing.certificate_hosts", settings.certificate_hosts)
    return ClientCertificate(leaf, tls, hosts if settings.certificate_hosts else None)


def _trust(settings: OutgoingSection, folder: Path) -> ssl.SSLContext:
    """Return new TLS settings that trust this machine's certificate authorities, and those in the settings."""
    tls = verifying_context()
    if settings.authorities:
        path = folder / settings.authorities
        try:
            tls.load_verify_locations(cadata=_read(path, "outgoing.authorities").decode("ascii", "ignore"))
        except (ssl.SSLError, ValueError) as error:
            raise ConfigError(f"outgoing.authorities: {path} must hold certificates in PEM format") from error
    return tls


@cache
def _system_trust() -> ssl.SSLContext:
    return verifying_context()


def _read(path: Path, setting: str) -> bytes:
    try:
        return path.read_bytes()
    except OSError as error:
        raise ConfigError(f"{setting}: {path} cannot be read: {error.strerror}") from error
