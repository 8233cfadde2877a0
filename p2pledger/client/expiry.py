"""Check when the TLS certificates of a member's web servers expire.

Nodes and vaults need no such check, because they use pinned keys, which never expire.
"""

import socket
import ssl
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from cryptography import x509

from p2pledger.client.doctor import DoctorFinding
from p2pledger.client.times import day
from p2pledger.moved import names_of
from p2pledger.network.authorities import verifying_context
from p2pledger.primitives.durations import DAY_MS

WRONG_DAYS, NOTE_DAYS = 7, 21
"""Expiry within these many days is a fault or a note. Automatic renewal normally happens 30 days before."""
_CONNECT_S = 3.0
_FILE_BYTES_MAX = 1024 * 1024
_RENEW = "renew it, for example with 'certbot renew'; a proxy must then reload it"


@dataclass(frozen=True, slots=True)
class Expiry:
    """The expiry of the certificates in one PEM file, or of one server's certificate."""

    place: str
    until_ms: int | None = None
    """The earliest expiry in the certificate chain. None if `failure` is set."""
    failure: str = ""

    def days_left(self, now_ms: int) -> int | None:
        """Return the number of whole days until expiry (negative once expired), or None if it is unknown."""
        return None if self.until_ms is None else (self.until_ms - now_ms) // DAY_MS


def expiry_of(place: str) -> Expiry:
    """Read a TLS certificate's expiry from a PEM file, or from `https://HOST[:PORT]`. This call blocks.

    A server's certificate is verified with this machine's trust store.
    """
    try:
        chain = [_served(place)] if place.startswith("https://") else _in_file(Path(place))
    except ssl.SSLCertVerificationError as error:
        return Expiry(place, failure=f"is not trusted: {error.verify_message}")
    except OSError as error:
        return Expiry(place, failure=f"cannot be read: {error.strerror or error}")
    except ValueError, x509.InvalidVersion:
        return Expiry(place, failure="is neither a PEM file with certificates nor https://HOST[:PORT]")
    return Expiry(place, int(min(one.not_valid_after_utc for one in chain).timestamp()) * 1000)


def expiry_in(place: str, certificate: bytes) -> Expiry:
    """Read the expiry of a certificate, in DER, that a server has presented."""
    return Expiry(place, int(x509.load_der_x509_certificate(certificate).not_valid_after_utc.timestamp()) * 1000)


def expiry_findings(found: Sequence[Expiry], member: str | None, now_ms: int) -> Iterator[tuple[bool, DoctorFinding]]:
    """Yield a finding for each certificate that needs attention, with True for a fault or False for a note."""
    for one in found:
        days, about = one.days_left(now_ms), f"the certificate of {one.place}"
        if one.until_ms is None or days is None:
            yield True, DoctorFinding(member, f"{about} {one.failure}", f"correct --certificate, or {_RENEW}")
        elif days < NOTE_DAYS:
            reason = f"{about} {'expired' if days < 0 else 'expires'} on {day(one.until_ms)}"
            yield days < WRONG_DAYS, DoctorFinding(member, reason, _RENEW)


def _in_file(path: Path) -> list[x509.Certificate]:
    with path.open("rb") as file:
        return x509.load_pem_x509_certificates(file.read(_FILE_BYTES_MAX))


def _served(url: str) -> x509.Certificate:
    parts = urlsplit(url)
    if not parts.hostname:
        raise ValueError(url)
    with (
        socket.create_connection((parts.hostname, parts.port or 443), _CONNECT_S) as plain,
        verifying_context().wrap_socket(plain, server_hostname=parts.hostname) as secured,
    ):
        return x509.load_der_x509_certificate(secured.getpeercert(binary_form=True) or b"")


__getattr__ = names_of(__name__)
