"""Create and check the X.509 certificates that wrap a node key for TLS.

A certificate carries nothing but the key. It is self-signed, its common name is the key in hexadecimal, and it is valid
for as long as the chain may live. It must not be a CA, or a member could issue further certificates. Every field is
fixed, so the same seed always gives the same DER, which is what the genesis registers.
"""

import datetime

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.x509.oid import NameOID

from p2pledger.primitives.crypto import SigningKey, sha256
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import NodeId

CERTIFICATE_BYTES_MAX = 1024
"""Ours are about 350 bytes, and 50 of them must fit in a genesis."""
_FROM = datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC)
_UNTIL = datetime.datetime(2120, 1, 1, tzinfo=datetime.UTC)
"""A key is revoked by a transaction, not by an expiry date on which the members' clocks could disagree."""


def make_certificate(key: SigningKey) -> bytes:
    """Return the certificate for a node key, in DER. The result is deterministic."""
    private = Ed25519PrivateKey.from_private_bytes(key.seed)
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, key.public.hex())])
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(private.public_key())
        .serial_number(int.from_bytes(sha256(key.public)[:8], "big") >> 1 or 1)
        .not_valid_before(_FROM)
        .not_valid_after(_UNTIL)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .sign(private, None)
    )
    return certificate.public_bytes(serialization.Encoding.DER)


def node_id_of(der: bytes) -> NodeId:
    """Return the raw Ed25519 key in a certificate. Raises InvalidInput."""
    return NodeId(_key(_load(der)).public_bytes_raw())


def check_certificate(der: bytes, node: NodeId) -> None:
    """Raise InvalidInput unless `der` is safe to trust for `node`: it has that key, is self-signed and is not a CA."""
    certificate = _load(der)
    key = _key(certificate)
    if key.public_bytes_raw() != node:
        raise InvalidInput(f"certificate of key {key.public_bytes_raw().hex()} where node {node.hex()} was expected")
    try:  # each of these is parsed lazily, and may fail here
        constraints = certificate.extensions.get_extension_for_class(x509.BasicConstraints)
        names = certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
        is_its_own = certificate.issuer == certificate.subject
    except Exception as error:  # For odd names and extensions, the library raises TypeError and classes of its own.
        raise InvalidInput(
            f"certificate of node {node.hex()} has no valid subject or basic constraints: {error}"
        ) from error
    if constraints.value.ca or not constraints.critical:
        raise InvalidInput(f"certificate of node {node.hex()} must have the critical basic constraint CA:FALSE")
    if [name.value for name in names] != [node.hex()] or not is_its_own:
        raise InvalidInput(f"certificate of node {node.hex()} must name exactly that node as both subject and issuer")
    try:
        key.verify(certificate.signature, certificate.tbs_certificate_bytes)
    except InvalidSignature as error:
        raise InvalidInput(f"certificate of node {node.hex()} is not signed by its own key") from error


def certificate_pem(der: bytes) -> str:
    """Convert a certificate from DER to PEM."""
    return _load(der).public_bytes(serialization.Encoding.PEM).decode()


def certificate_der(pem: str) -> bytes:
    """Convert a certificate from PEM to DER. Raises InvalidInput."""
    try:
        return x509.load_pem_x509_certificate(pem.encode()).public_bytes(serialization.Encoding.DER)
    except (ValueError, x509.InvalidVersion) as error:
        raise InvalidInput(f"not a certificate in PEM: {error}") from error


def key_pem(key: SigningKey) -> str:
    """Return the private key as PKCS#8 PEM for the TLS library. The result is secret."""
    private = Ed25519PrivateKey.from_private_bytes(key.seed)
    return private.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    ).decode()


def _load(der: bytes) -> x509.Certificate:
    if len(der) > CERTIFICATE_BYTES_MAX:
        raise InvalidInput(f"certificate of {len(der)} bytes is longer than the limit of {CERTIFICATE_BYTES_MAX}")
    try:
        return x509.load_der_x509_certificate(der)
    except (ValueError, x509.InvalidVersion) as error:
        raise InvalidInput(f"not a certificate in DER: {error}") from error


def _key(certificate: x509.Certificate) -> Ed25519PublicKey:
    try:
        key = certificate.public_key()
    except (ValueError, UnsupportedAlgorithm) as error:
        raise InvalidInput(f"certificate with an unusable key: {error}") from error
    if not isinstance(key, Ed25519PublicKey):
        raise InvalidInput(f"certificate with a {type(key).__name__} where Ed25519 was expected")
    return key
