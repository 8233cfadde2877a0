"""Check the settings under [adt], for the receiver and for `config check`, and load what they refer to."""

import ipaddress
import ssl
from dataclasses import dataclass
from pathlib import Path

from p2pledger.custodian.adt.charsets import CHARSETS
from p2pledger.home.config import Address, AdtSection
from p2pledger.primitives.errors import ConfigError
from p2pledger.records.wire.custodian_wire import IDENTIFIER_MAX


@dataclass(frozen=True, slots=True)
class Guards:
    """What decides who may send."""

    senders: list[ipaddress.IPv4Network | ipaddress.IPv6Network]
    tls: ssl.SSLContext | None


def load_guards(settings: AdtSection, home: Path) -> Guards:
    """Check every setting, and load the certificates. Raises ConfigError."""
    _check(settings)
    tls = _tls_context(settings, home)
    try:
        senders = [ipaddress.ip_network(text.strip()) for text in settings.senders.split(",") if text.strip()]
    except ValueError as error:
        raise ConfigError(f"adt.senders: {error}; list IP addresses or networks, separated by commas") from error
    if not (Address.parse(settings.listen).is_loopback or senders or settings.client_ca):
        raise ConfigError(
            f"adt.listen = {settings.listen!r} would let anybody on the network merge patients. Set adt.client_ca, "
            "or list the senders' addresses in adt.senders"
        )
    return Guards(senders, tls)


def _check(settings: AdtSection) -> None:
    if not settings.systems:
        raise ConfigError(
            "adt.systems is empty. Under [adt.systems] in config.toml, map the assigning authority of your record "
            'numbers (PID-3.4) to their system on your FHIR server, such as CITY = "https://city.example/mrn"'
        )
    for name, system in settings.systems.items():
        if not 0 < len(system.strip()) <= IDENTIFIER_MAX:
            raise ConfigError(f"adt.systems: {name!r} needs the system of its identifiers on your FHIR server, a URI")
    if settings.charset.upper() not in CHARSETS:
        raise ConfigError(f"adt.charset = {settings.charset!r} is not one of {', '.join(CHARSETS)}")
    if settings.client_ca and not settings.certificate:
        raise ConfigError("adt.client_ca needs TLS, so set adt.certificate too")


def _tls_context(settings: AdtSection, home: Path) -> ssl.SSLContext | None:
    if not settings.certificate:
        return None
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    try:
        context.load_cert_chain(home / settings.certificate, password="")
    except OSError as error:
        advice = "it must be a PEM file with the certificate and its unencrypted key"
        raise ConfigError(f"adt.certificate = {settings.certificate!r}: {error.strerror}; {advice}") from error
    if settings.client_ca:
        context.verify_mode = ssl.CERT_REQUIRED
        try:
            context.load_verify_locations(home / settings.client_ca)
        except OSError as error:
            advice = "it must be a PEM file with certificates"
            raise ConfigError(f"adt.client_ca = {settings.client_ca!r}: {error.strerror}; {advice}") from error
    return context
