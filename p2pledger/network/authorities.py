"""Verify other people's servers by their certificate authorities. Nodes and vaults use pinned keys (`tls`)."""

import ssl
from pathlib import Path


def verifying_context(authorities: Path | str | None = None) -> ssl.SSLContext:
    """Return a client context that trusts the authorities in a PEM file, or else this machine's. Raises OSError.

    It verifies as Python 3.11 did, so that an upgrade changes nobody's trust. Later versions refuse the many private
    authorities that lack a key usage or key identifiers, and accept an intermediate certificate without its root.
    """
    context = ssl.create_default_context(cafile=authorities)
    context.verify_flags &= ~(ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN)
    return context
