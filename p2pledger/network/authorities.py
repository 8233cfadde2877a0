"""Verify other people's servers by their certificate authorities. Nodes and vaults use pinned keys (`tls`)."""

import os
import ssl
from contextlib import suppress
from pathlib import Path

_SYSTEM_FOLDER = "/etc/ssl/certs"
"""Where `update-ca-certificates` puts a hospital's authority. A Python with its own OpenSSL does not look there."""
_SYSTEM_BUNDLES = ("ca-certificates.crt", "ca-bundle.crt")
"""The file in that folder that holds all authorities, on Debian and on Red Hat."""


def verifying_context(authorities: Path | str | None = None) -> ssl.SSLContext:
    """Return a client context that trusts the authorities in a PEM file, or else this machine's. Raises OSError.

    Python's default refuses the many private authorities that lack a key usage or key identifiers. Releases that ran
    on Python 3.11 accepted them, so an upgrade would cut hospitals off from their servers.
    """
    context = ssl.create_default_context(cafile=authorities)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if authorities is None:
        _trust_system(context)
    return context


def _trust_system(context: ssl.SSLContext) -> None:
    """Add what the system's OpenSSL would trust: a folder and a bundle, each unless its variable names another."""
    if "SSL_CERT_DIR" not in os.environ:
        context.load_verify_locations(capath=_SYSTEM_FOLDER)  # The folder need not exist.
    if "SSL_CERT_FILE" not in os.environ:
        for name in _SYSTEM_BUNDLES:
            with suppress(OSError):  # OpenSSL also passes over a default bundle that is missing or empty.
                context.load_verify_locations(cafile=Path(_SYSTEM_FOLDER, name))
