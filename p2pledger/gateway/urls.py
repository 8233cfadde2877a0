"""Build the gateway's public URLs, and put them in place of the upstream server's."""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache
from urllib.parse import quote, urlencode

_is_unreserved = re.compile(r"[\w.~-]*", re.ASCII).fullmatch
_is_list_of_names = re.compile(r"[\w.~,/-]*", re.ASCII).fullmatch


@dataclass(frozen=True, slots=True)
class BaseUrls:
    """The base URLs of one FHIR interface."""

    base: str
    """The gateway's public base URL."""
    upstream: str | None
    """The base URL that the resources contain, which is replaced with `base`."""

    def url(self, path: Sequence[str], parameters: Sequence[tuple[str, str]] = ()) -> str:
        """Return the public URL of a path."""
        return url_below(self.base, path, parameters)

    def rewritten(self, data: bytes) -> bytes:
        """Return JSON text in which the upstream server's URLs point to the gateway."""
        for old, new in () if self.upstream is None else _rewrites(self.upstream, self.base):
            data = data.replace(old, new)
        return data


def url_below(base: str, path: Sequence[str], parameters: Sequence[tuple[str, str]] = ()) -> str:
    """Return the URL of a path with its query. Most types, ids and parameters need no escaping."""
    address = "/".join([base, *[part if _is_unreserved(part) else quote(part, safe="$") for part in path]])
    query = "&".join([_escaped_pair(name, value) for name, value in parameters])
    return f"{address}?{query}" if query else address


def _escaped_pair(name: str, value: str) -> str:
    if _is_unreserved(name) and _is_list_of_names(value):
        return f"{name}={value.replace(',', '%2C').replace('/', '%2F')}"
    return urlencode([(name, value)])


@lru_cache
def _rewrites(upstream: str, base: str) -> list[tuple[bytes, bytes]]:
    return [
        (f'"{old}/'.encode(), f'"{new}/'.encode())
        for old, new in ((upstream, base), (_escaped(upstream), _escaped(base)))
    ]


def _escaped(address: str) -> str:
    """Return a URL with its slashes escaped, as some servers write it in JSON."""
    return address.replace("/", "\\/")
