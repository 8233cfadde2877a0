"""Verify other people's servers by their certificate authorities. Nodes and vaults use pinned keys (`tls`)."""

import os
import ssl
from pathlib import Path

_SYSTEM_FOLDER = "/etc/ssl/certs"
"""Where `update-ca-certificates` puts a hospital's authority. A Python with its own OpenSSL does not look there."""


def verifying_context(authorities: Path | str | None = None) -> ssl.SSLContext:
    """Return a client context that trusts the authorities in a PEM file, or else this machine's. Raises OSError.

    Python's default refuses the many private authorities that lack a key usage or key identifiers. Releases that ran
    on Python 3.11 accepted them, so an upgrade would cut hospitals off from their servers.
    """
    context = ssl.create_default_context(cafile=authorities)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if authorities is None and "SSL_CERT_DIR" not in os.environ:
        context.load_verify_locations(capath=_SYSTEM_FOLDER)  # The folder need not exist.
    return context
