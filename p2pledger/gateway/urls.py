"""Build the gateway's public URLs, and put them in place of the upstream server's."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache
from urllib.parse import quote, urlencode


@dataclass(frozen=True, slots=True)
class BaseUrls:
    """The base URLs of one FHIR interface."""

    base: str
    """The gateway's public base URL."""
    upstream: str | None
    """The base URL that the resources contain, which is replaced with `base`."""

    def url(self, path: Sequence[str], parameters: Sequence[tuple[str, str]] = ()) -> str:
        """Return the public URL of a path."""
        query = f"?{urlencode(parameters)}" if parameters else ""
        return "/".join((self.base, *(quote(part, safe="$") for part in path))) + query

    def rewritten(self, data: bytes) -> bytes:
        """Return JSON text in which the upstream server's URLs point to the gateway."""
        for old, new in () if self.upstream is None else _rewrites(self.upstream, self.base):
            data = data.replace(old, new)
        return data


@lru_cache
def _rewrites(upstream: str, base: str) -> list[tuple[bytes, bytes]]:
    return [
        (f'"{old}/'.encode(), f'"{new}/'.encode())
        for old, new in ((upstream, base), (_escaped(upstream), _escaped(base)))
    ]


def _escaped(address: str) -> str:
    """Return a URL with its slashes escaped, as some servers write it in JSON."""
    return address.replace("/", "\\/")
