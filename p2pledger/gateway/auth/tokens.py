"""Who asks: tokens of the house's identity provider (OpenID Connect).

Signature, issuer, audience, end and algorithm are checked. The provider's keys are fetched when a token names one that
is not known, and not more often than every ten seconds: tokens with invented keys cost the provider nothing.
"""

import json
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass, replace
from typing import Any, Protocol, TypeAlias
from urllib.parse import urlsplit

import trio
from joserfc import jws, jwt
from joserfc.errors import JoseError
from joserfc.jwk import KeySet

from p2pledger.gateway.auth.role_limits import Remit
from p2pledger.gateway.auth.scopes import Asker, Scopes
from p2pledger.gateway.config import TokensSection
from p2pledger.gateway.http.errors import BAD_TOKEN, NO_PROVIDER, NO_TOKEN, Ended

TOKEN_CHARACTERS_MAX = 16 * 1024
_AGAIN_S = 10.0
_FRESH_S = 3600.0
_LEEWAY_S = 30
_DISCOVERY = "/.well-known/openid-configuration"
_SECOND_FACTORS = ("mfa", "otp", "hwk", "swk")
Fetch: TypeAlias = Callable[[str], Awaitable[bytes]]
"""The body at an address of the provider; raises Ended."""


@dataclass(frozen=True, slots=True, repr=False)
class Bearer:
    """Somebody with a good token."""

    issuer: str
    subject: str
    scopes: Scopes
    patient: str | None
    """The id of the one patient whom the token is for."""
    is_patient: bool
    """Whether the caller is that patient, and no member of staff."""
    purpose: str | None
    ends_s: float
    is_service: bool = False
    """Whether the caller is a program that signed in by itself."""
    second_factor_s: float | None = None
    """When the person signed in with one, where the token says that."""

    def within(self, remit: Remit) -> "Bearer":
        """Who may ask for no more than this."""
        return replace(self, scopes=self.scopes.within(remit))


class TokenCheck(Protocol):
    """Who says whose a token is: the house's provider, or a wallet for its owner's own programs."""

    async def caller(self, authorization: str | None) -> Bearer:
        """Who brings this header Authorization. Raises Ended."""

    async def described(self) -> Mapping[str, Any]:
        """How to get a token, as OpenID Connect's discovery says it. Raises Ended."""


class Provider:
    """The house's identity provider, as it describes itself."""

    def __init__(
        self, config: TokensSection, fetch: Fetch, now_s: Callable[[], float], services: Collection[str] = ()
    ) -> None:
        """`services`: what the provider calls the programs that sign in by themselves."""
        self._config, self._fetch, self._now_s, self._services = config, fetch, now_s, services
        self._keys = KeySet([])
        self._asked_s = float("-inf")
        self._lock = trio.Lock()
        self._description: Mapping[str, Any] = {}

    async def caller(self, authorization: str | None) -> Bearer:
        """Who brings this header Authorization. Raises NO_TOKEN, BAD_TOKEN and NO_PROVIDER."""
        scheme, _, token = (authorization or "").partition(" ")
        if scheme.lower() != "bearer" or not token:
            raise Ended(NO_TOKEN)
        if len(token) > TOKEN_CHARACTERS_MAX:
            raise Ended(BAD_TOKEN)
        return self._caller(await self._claims(token.strip()))

    async def _claims(self, token: str) -> Mapping[str, Any]:
        try:
            header = jws.extract_compact(token.encode()).headers()
            await self._refresh(header.get("kid"))
            decoded = jwt.decode(token, self._keys, algorithms=list(self._config.algorithms))
            rules = jwt.JWTClaimsRegistry(
                now=lambda: int(self._now_s()),
                leeway=_LEEWAY_S,
                iss={"essential": True, "value": self._config.issuer},
                aud={"essential": True, "value": self._config.audience},
                exp={"essential": True},
                sub={"essential": True},
            )
            rules.validate(decoded.claims)
        except (JoseError, ValueError, TypeError, RecursionError) as error:
            raise Ended(BAD_TOKEN) from error
        return decoded.claims

    async def _refresh(self, name: object) -> None:
        """Learn a key that is not known, and once an hour which ones the provider has taken back."""
        is_known = any(name is None or key.kid == name for key in self._keys.keys)
        if is_known and self._now_s() - self._asked_s < _FRESH_S:
            return
        try:
            await self.learn()
        except Ended:
            if not is_known:
                raise

    async def described(self) -> Mapping[str, Any]:
        """Its discovery document. Raises NO_PROVIDER."""
        if not self._description:
            await self.learn()
        return self._description

    async def learn(self) -> None:
        """Fetch the provider's keys, unless that was just done. Raises NO_PROVIDER."""
        async with self._lock:
            if self._now_s() - self._asked_s < _AGAIN_S:
                if not self._keys.keys:
                    raise Ended(NO_PROVIDER)
                return
            self._asked_s = self._now_s()
            try:
                found = json.loads(await self._fetch(self._config.issuer.rstrip("/") + _DISCOVERY))
                address = str(found["jwks_uri"])
                if found["issuer"] != self._config.issuer or not _is_as_safe(address, self._config.issuer):
                    raise Ended(NO_PROVIDER)
                keys = KeySet.import_key_set(json.loads(await self._fetch(address)))
            except (JoseError, ValueError, KeyError, TypeError, RecursionError) as error:
                raise Ended(NO_PROVIDER) from error
            self._description, self._keys = found, keys

    def _caller(self, claims: Mapping[str, Any]) -> Bearer:
        subject, scope = claims["sub"], claims.get("scope", claims.get("scp", ""))
        scope = " ".join(map(str, scope)) if isinstance(scope, list) else scope
        patient, purpose = claims.get(self._config.patient_claim), claims.get("purpose_of_use")
        if not isinstance(subject, str) or not subject or not isinstance(scope, str):
            raise Ended(BAD_TOKEN)
        own = str(claims.get("fhirUser", "")).rpartition("Patient/")
        if own[1]:
            patient = own[2]
        if not isinstance(patient, str | None):  # taken for nobody, it would open every chart
            raise Ended(BAD_TOKEN)
        is_service = subject in self._services and not own[1]
        askers: tuple[Asker, ...] = ("system",) if is_service else ("user",) if patient is None else ("user", "patient")
        return Bearer(
            issuer=self._config.issuer,
            subject=subject,
            scopes=Scopes.parse(scope).of(askers),
            patient=patient,
            is_patient=bool(own[1]),
            purpose=purpose if isinstance(purpose, str) else None,
            ends_s=float(claims["exp"]),
            is_service=is_service,
            second_factor_s=_second_factor(claims.get("amr"), claims.get("auth_time")),
        )


def _second_factor(methods: object, signed_in_s: object) -> float | None:
    """By the methods of RFC 8176."""
    is_shown = isinstance(methods, list) and any(one in _SECOND_FACTORS for one in methods)
    return float(signed_in_s) if is_shown and isinstance(signed_in_s, int | float) else None


def _is_as_safe(address: str, issuer: str) -> bool:
    """Whether keys come over HTTPS, or from the very place that the settings name."""
    there, named = urlsplit(address), urlsplit(issuer)
    return there.scheme == "https" or (there.scheme, there.netloc) == (named.scheme, named.netloc)
