"""Fetch the identity provider's discovery document and signing keys, and verify the signatures of its tokens.

The keys are fetched again when a token names an unknown key, but at most every ten seconds, so that tokens with
invented key ids cannot put load on the provider. `tokens.py` checks a token's claims.
"""

import json
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any, TypeAlias
from urllib.parse import urlsplit

import trio
from joserfc import jwk, jws, jwt
from joserfc.errors import JoseError, UnsupportedAlgorithmError

from p2pledger.service.http.auth.saved_keys import Published, SavedKeys
from p2pledger.service.http.auth.settings import TokensSection
from p2pledger.service.http.errors import BAD_TOKEN, NO_PROVIDER, RequestError

TOKEN_CHARACTERS_MAX = 16 * 1024
_RETRY_S = 10.0
_REFRESH_S = 3600.0
_SAVED_WAIT_S, _SAVED_RETRY_S = 1.5, 60.0
"""While the saved keys are in use, a provider that hangs must delay neither readers nor `/readyz` for long."""
_DISCOVERY = "/.well-known/openid-configuration"
_UNREADABLE = "the provider's discovery document or key set is malformed"
_MALFORMED = (JoseError, ValueError, KeyError, TypeError, AttributeError, RecursionError)
"""The exceptions that json and joserfc raise for malformed input."""
Fetch: TypeAlias = Callable[[str], Awaitable[bytes]]
"""Returns the body at one of the provider's URLs, or raises RequestError."""


class ProviderKeys:
    """Caches one identity provider's discovery document and signing keys."""

    def __init__(
        self, config: TokensSection, fetch: Fetch, now_s: Callable[[], float], saved: SavedKeys | None
    ) -> None:
        """Start with the `saved` keys. They are due to be fetched again, so they count only if that fails."""
        self._config, self._fetch, self._now_s, self._saved = config, fetch, now_s, saved
        # Unknown header parameters are ignored unless they are critical (RFC 7515, section 4). PingFederate adds
        # `pi.atm`, and other providers add their whole certificate chain.
        self._registry = jws.JWSRegistry(algorithms=config.algorithms, strict_check_header=False)
        self._registry.max_header_length = TOKEN_CHARACTERS_MAX
        self._keys: list[jwk.Key] = []
        self._discovery: Mapping[str, Any] = {}
        self._fetched_s = self._tried_s = float("-inf")
        self._failure, self._generation = "", 0
        self._lock = trio.Lock()
        if saved is not None and (published := saved.load(config, now_s())) is not None:
            with suppress(RequestError):
                self._discovery, self._keys = _parsed(published)
                self._fetched_s = min(published.fetched_s, now_s() - _RETRY_S)  # The hourly fetch keeps its time.

    async def discovery_document(self) -> Mapping[str, Any]:
        """Return the provider's discovery document. Raise NO_PROVIDER."""
        if not self._discovery:
            await self._refresh()
        await self._replace_saved()
        return self._discovery

    @property
    def generation(self) -> int | None:
        """A number that changes whenever the keys are fetched; None if it is time to fetch them again."""
        return self._generation if self._now_s() - self._fetched_s < _REFRESH_S else None

    async def verified_claims(self, token: str) -> dict[str, Any]:
        """Verify a token's signature and return its claims. Raise BAD_TOKEN or NO_PROVIDER."""
        header = self._header(token)
        if not self._candidates(header):
            await self._refresh()
        elif self._now_s() - self._fetched_s >= _REFRESH_S:  # The provider may have withdrawn a key.
            with suppress(RequestError):
                await self._refresh()
        await self._replace_saved()
        keys = self._candidates(header)
        if not keys:
            raise RequestError(BAD_TOKEN, "the token is signed with a key that the provider does not publish")
        for key in keys:
            with suppress(*_MALFORMED):
                return jwt.decode(token, key, registry=self._registry).claims
        raise RequestError(
            BAD_TOKEN, "the token's signature or payload is invalid; it may be meant for another service"
        )

    def _header(self, token: str) -> Mapping[str, Any]:
        if len(token) > TOKEN_CHARACTERS_MAX:
            raise RequestError(BAD_TOKEN, f"the token is longer than {TOKEN_CHARACTERS_MAX} characters")
        try:
            header = jws.extract_compact(token.encode(), registry=self._registry).headers()
            self._registry.check_header(header)
            self._registry.get_alg(header["alg"])
        except UnsupportedAlgorithmError as error:
            raise RequestError(BAD_TOKEN, "the token's signature algorithm is not in tokens.algorithms") from error
        except _MALFORMED as error:
            raise RequestError(BAD_TOKEN, "the token is not a signed JWT, or its header is not understood") from error
        return header

    def _candidates(self, header: Mapping[str, Any]) -> list[jwk.Key]:
        """Return the keys that may have signed a token. AD FS can name its key by certificate thumbprint alone."""
        if "kid" in header:
            return [key for key in self._keys if key.kid == header["kid"]]
        if "x5t" in header:
            return [key for key in self._keys if key.get("x5t") in (None, header["x5t"])]
        return self._keys

    async def _refresh(self) -> None:
        """Fetch the discovery document and the keys, unless that was just tried. Raise NO_PROVIDER."""
        async with self._lock:
            if self._now_s() - self._fetched_s < _RETRY_S:
                if not self._keys:
                    raise RequestError(NO_PROVIDER, self._failure)
                return
            self._fetched_s = self._now_s()
            await self._replace()

    async def _replace_saved(self) -> None:
        """If the provider has not answered since the start, wait briefly for a fetch, or try one that is due."""
        if self._generation == 0:
            with trio.move_on_after(_SAVED_WAIT_S), suppress(RequestError):
                async with self._lock:
                    if self._generation == 0 and self._now_s() - self._tried_s >= _SAVED_RETRY_S:
                        await self._replace()

    async def _replace(self) -> None:
        """Take over what the provider publishes now, and save it. Hold the lock. Raise NO_PROVIDER."""
        self._tried_s = self._now_s()
        try:
            self._discovery, self._keys = _parsed(published := await self._download())
        except RequestError as failure:
            self._failure = failure.reason
            raise
        self._fetched_s, self._generation = self._tried_s, self._generation + 1
        if self._saved is not None:
            with trio.CancelScope(shield=True):  # The file must not keep a key that has been withdrawn.
                await trio.to_thread.run_sync(self._saved.save, self._config, published)

    async def _download(self) -> Published:
        issuer = self._config.issuer
        try:
            found = json.loads(discovery := await self._fetch(issuer.rstrip("/") + _DISCOVERY))
            address = str(found["jwks_uri"])
            if found["issuer"] != issuer:
                raise RequestError(
                    NO_PROVIDER, f"the provider calls itself {found['issuer']!r}; set tokens.issuer to that"
                )
            if not _is_trustworthy(address, issuer):
                raise RequestError(NO_PROVIDER, "the provider's jwks_uri is not an https address")
            return Published(discovery, await self._fetch(address), int(self._now_s()))
        except _MALFORMED as error:
            raise RequestError(NO_PROVIDER, _UNREADABLE) from error


def _parsed(published: Published) -> tuple[Mapping[str, Any], list[jwk.Key]]:
    """Return the discovery document and the signing keys. Raise NO_PROVIDER."""
    try:
        found, keys = json.loads(published.discovery), list(_signing_keys(json.loads(published.key_set)["keys"]))
    except _MALFORMED as error:
        raise RequestError(NO_PROVIDER, _UNREADABLE) from error
    if not keys:
        raise RequestError(NO_PROVIDER, "the provider publishes no signing key of a supported type")
    return found, keys


def _signing_keys(published: Iterable[Any]) -> Iterator[jwk.Key]:
    """Yield the signing keys of a key set, and skip keys that are not understood (RFC 7517, section 5)."""
    for data in published:
        with suppress(*_MALFORMED):
            if data.get("use", "sig") == "sig":
                key = jwk.import_key(data)
                key.ensure_kid()
                yield key


def _is_trustworthy(address: str, issuer: str) -> bool:
    """Tell whether the keys come over HTTPS, or from the same host and port as the configured issuer."""
    there, named = urlsplit(address), urlsplit(issuer)
    return there.scheme == "https" or (there.scheme, there.netloc) == (named.scheme, named.netloc)
