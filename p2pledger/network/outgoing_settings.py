"""Define the settings for outgoing HTTP requests. `http/outgoing.py` validates and applies them."""

import msgspec


class OutgoingSection(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The proxy and the client certificate for HTTPS requests to other servers. In config.toml it applies to
    gateway, portal and consoles, and its paths must be absolute.
    """

    proxy: str = ""
    """The proxy, as `http://HOST:PORT` or `https://HOST:PORT`. Plain HTTP and requests to this machine never go through
    it. Empty: no proxy, whatever `HTTPS_PROXY` says.
    """
    proxy_credentials: str = ""
    """A file with `USER:PASSWORD` for the proxy's Basic authentication."""
    no_proxy: tuple[str, ...] = ()
    """The servers that are reached directly: domains, which include their subdomains, and IP addresses or networks,
    which match only URLs that contain an IP address.
    """
    certificate: str = ""
    """A PEM file with the client certificate, any intermediate certificates after it, and its unencrypted key."""
    certificate_key: str = ""
    """A PEM file with the client certificate's key, if that is not in `certificate`."""
    certificate_hosts: tuple[str, ...] = ()
    """The servers that get the client certificate, written as in `no_proxy`. Empty: every server that asks for one."""
    authorities: str = ""
    """A PEM file with certificate authorities to trust in addition to this machine's."""
