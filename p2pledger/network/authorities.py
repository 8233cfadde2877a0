"""Verify other people's servers by their certificate authorities. Nodes and vaults use pinned keys (`tls`)."""

import ssl
from pathlib import Path


def verifying_context(authorities: Path | str | None = None) -> ssl.SSLContext:
    """Return a client context that trusts the authorities in a PEM file, or else this machine's. Raises OSError.

    Python's default refuses the many private authorities that lack a key usage or key identifiers. Releases that ran
    on Python 3.11 accepted them, so an upgrade would cut hospitals off from their servers.
    """
    context = ssl.create_default_context(cafile=authorities)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context
