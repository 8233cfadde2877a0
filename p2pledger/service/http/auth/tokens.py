"""Identify callers by the access tokens of the organisation's identity provider (OpenID Connect).

`provider_keys.py` verifies the signature. This module checks the issuer, audience and lifetime, and reads the claims in
the forms that Entra ID, AD FS, Okta, PingFederate and Keycloak use. Every refusal carries a reason for the log, which
never names a person.
"""

import re
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime
from hashlib import sha256
from typing import Any, Protocol

from cachetools import LRUCache
from joserfc import jwt
from joserfc.errors import ClaimError, MissingClaimError

from p2pledger.service.http.auth.provider_keys import Fetch, ProviderKeys
from p2pledger.service.http.auth.saved_keys import SavedKeys
from p2pledger.service.http.auth.scopes import ScopeContext, Scopes
from p2pledger.service.http.auth.settings import TokensSection
from p2pledger.service.http.errors import BAD_TOKEN, NO_TOKEN, RequestError
from p2pledger.service.role_limits import RoleLimits

_LEEWAY_S = 30
_SIGN_IN_AHEAD_S = 300
"""How far a sign-in may lie in the future. It is generous, so that a wrong clock does not stop an emergency access."""
_ACCEPTED_MAX = 10_000
_SECOND_FACTORS = ("mfa", "otp", "hwk", "swk", "http://schemas.microsoft.com/claims/multipleauthn")
"""Values of `amr`: those of RFC 8176, and the one that AD FS uses."""
_CLIENT_CLAIMS = ("client_id", "appid", "azp", "cid")
"""The claims in which providers name the application."""
_PATIENT = re.compile(r"(?:(?P<server>.*)/)?Patient/(?P<id>[^/?#]+)(?:/_history/[^/]+)?")


@dataclass(frozen=True, slots=True, repr=False)
class Bearer:
    """A caller with a valid token."""

    issuer: str
    subject: str
    scopes: Scopes
    patient: str | None
    """The id of the only patient whose chart the token can open."""
    is_patient: bool
    """Whether the caller is that patient, rather than a member of staff."""
    purpose: str | None
    ends_s: float
    is_service: bool = False
    """Whether the caller is a program that signed in by itself."""
    second_factor_s: float | None = None
    """When the person signed in with a second factor, if the token says so."""
    application: str | None = None
    """The OAuth client that the token was issued to, if the token names it."""
    holder: tuple[str, str] | None = None
    """For staff, once the list has been asked: the issuer and the account name that the person had first."""

    @property
    def owner(self) -> tuple[str, str]:
        """The names under which this caller owns subscriptions, exports and uploads. A rename does not change them."""
        return self.holder or (self.issuer, self.subject)

    def within(self, role_limits: RoleLimits) -> "Bearer":
        """Return this caller, restricted to the limits of a role or program."""
        return self if role_limits == self.scopes.role_limits else replace(self, scopes=self.scopes.within(role_limits))


class TokenCheck(Protocol):
    """Checks tokens: those of the organisation's provider, or the token of a patient's personal gateway."""

    async def caller(self, authorization: str | None) -> Bearer:
        """Return the caller who sent this Authorization header. Raise RequestError."""

    async def discovery_document(self) -> Mapping[str, Any]:
        """Return the OpenID Connect discovery document, which says how to get a token. Raise RequestError."""


class Provider:
    """Verifies the access tokens of the organisation's identity provider."""

    def __init__(
        self,
        config: TokensSection,
        fetch: Fetch,
        now_s: Callable[[], float],
        services: Collection[str] = (),
        servers: Collection[str] = (),
        saved: SavedKeys | None = None,
    ) -> None:
        """Accept the tokens of the provider in `config`.

        `services` names the programs that sign in by themselves. `servers` are the base URLs that a `fhirUser` may
        have.
        """
        self._config, self._now_s, self._services = config, now_s, services
        self._servers = {url.rstrip("/") for url in servers}
        self._keys = ProviderKeys(config, fetch, now_s, saved)
        self._accepted = LRUCache[tuple[int | None, bytes], tuple[float, Bearer]](_ACCEPTED_MAX)
        """When each valid token was checked, by the generation of the provider's keys and the token's hash.

        Until a token expires or the keys are fetched again, another check could only give the same result.
        """

    async def discovery_document(self) -> Mapping[str, Any]:
        """Return the provider's discovery document. Raise NO_PROVIDER."""
        return await self._keys.discovery_document()

    async def caller(self, authorization: str | None) -> Bearer:
        """Return the caller who sent this Authorization header. Raise NO_TOKEN, BAD_TOKEN or NO_PROVIDER."""
        scheme, _, token = (authorization or "").partition(" ")
        if scheme.lower() != "bearer" or not token:
            raise RequestError(NO_TOKEN, "the request has no Authorization header with a bearer token")
        generation, digest, now_s = self._keys.generation, sha256(token.encode()).digest(), self._now_s()
        if (known := self._accepted.get((generation, digest))) and known[0] <= now_s < known[1].ends_s:
            return known[1]
        caller = self.caller_of(await self.claims(token.strip()))
        if generation is not None:
            self._accepted[generation, digest] = self._now_s(), caller
        return caller

    async def claims(self, token: str) -> Mapping[str, Any]:
        """Return the claims of a token that is valid here and now. Raise BAD_TOKEN or NO_PROVIDER."""
        claims = await self._keys.verified_claims(token)
        # AD FS signs access tokens under a second issuer name, which its discovery document announces.
        second = (await self.discovery_document()).get("access_token_issuer")
        rules = jwt.JWTClaimsRegistry(
            now=int(self._now_s()),
            leeway=_LEEWAY_S,
            iss={"essential": True, "values": [self._config.issuer, *([second] if isinstance(second, str) else [])]},
            aud={"essential": True, "value": self._config.audience},
            exp={"essential": True},
        )
        try:
            rules.validate(claims)
        except ClaimError as error:
            raise RequestError(BAD_TOKEN, _explain(error, claims)) from error
        except (ValueError, TypeError) as error:
            raise RequestError(BAD_TOKEN, "the token's claims are malformed") from error
        return claims

    def caller_of(self, claims: Mapping[str, Any]) -> Bearer:
        """Return the caller whom validated claims describe. Raise BAD_TOKEN."""
        subject, own = self._subject(claims), self._own_patient(claims.get("fhirUser"))
        patient, purpose = own or claims.get(self._config.patient_claim), claims.get("purpose_of_use")
        if not isinstance(patient, str | None):  # Ignoring it would open every chart.
            raise RequestError(BAD_TOKEN, f"the token's claim {self._config.patient_claim!r} is not a string")
        is_service = subject in self._services and own is None
        scopes = _words(claims, "scope" if "scope" in claims else "scp")
        if is_service and not scopes:  # Entra ID gives programs app roles instead of scopes.
            scopes = _words(claims, "roles")
        contexts: tuple[ScopeContext, ...] = (
            ("system",) if is_service else ("user",) if patient is None else ("user", "patient")
        )
        factor_s = _second_factor(claims.get("amr"), claims.get("auth_time")) or 0
        return Bearer(
            issuer=self._config.issuer,
            subject=subject,
            scopes=Scopes.parse(scopes).of(contexts),
            patient=patient,
            is_patient=own is not None,
            purpose=purpose if isinstance(purpose, str) else None,
            ends_s=float(claims["exp"]),
            is_service=is_service,
            second_factor_s=float(factor_s) if 0 < factor_s <= self._now_s() + _SIGN_IN_AHEAD_S else None,
            application=next((one for one in map(claims.get, _CLIENT_CLAIMS) if isinstance(one, str)), None),
        )

    def _subject(self, claims: Mapping[str, Any]) -> str:
        """Return the caller's name. In a program's token, AD FS and PingFederate name only the application."""
        name = self._config.subject_claim
        clients = (claims.get(claim) for claim in _CLIENT_CLAIMS)
        program = next((one for one in clients if isinstance(one, str) and one in self._services), None)
        subject = claims.get(name, None if "fhirUser" in claims else program)
        if type(subject) is int:  # A personnel number. The staff list has it as text.
            return str(subject)
        if not isinstance(subject, str) or not subject:
            raise RequestError(BAD_TOKEN, f"the token has no text in the claim {name!r}; check tokens.subject_claim")
        return subject

    def _own_patient(self, user: object) -> str | None:
        """Return the patient id in a `fhirUser` claim, or None if the user is not a patient."""
        if user is None or (isinstance(user, str) and "Patient/" not in user):
            return None
        found = _PATIENT.fullmatch(user) if isinstance(user, str) else None
        if found is None:
            raise RequestError(BAD_TOKEN, "the token's claim 'fhirUser' is not a reference such as Patient/ID")
        if found["server"] and found["server"] not in self._servers:  # The same id is somebody else there.
            raise RequestError(BAD_TOKEN, "the token's claim 'fhirUser' names a patient of another FHIR server")
        return found["id"]


def _explain(error: ClaimError, claims: Mapping[str, Any]) -> str:
    """Say why a claim was refused. The issuer and audience can be quoted: the provider signed them."""
    name = error.claim
    if isinstance(error, MissingClaimError):
        return f"the token lacks the claim {name!r}"
    if name in ("iss", "aud"):
        setting = "issuer" if name == "iss" else "audience"
        return f"the token's {setting} is {claims[name]!r:.200}, which does not match tokens.{setting}"
    if name == "exp":
        return "the token has expired"
    if name in ("nbf", "iat"):
        return "the token is not valid yet; compare the clocks of the gateway and the provider"
    return f"the token's claim {name!r} is malformed"


def _words(claims: Mapping[str, Any], name: str) -> str:
    """Return a claim that is a space-separated string or a list, as a string. Raise BAD_TOKEN."""
    value = claims.get(name, "")
    if isinstance(value, list):
        return " ".join(map(str, value))
    if not isinstance(value, str):
        raise RequestError(BAD_TOKEN, f"the token's claim {name!r} is neither a string nor a list")
    return value


def _second_factor(methods: object, signed_in: object) -> float | None:
    """Return the time of a sign-in that used a second factor, or None. AD FS writes the time in ISO 8601."""
    if not any(one in _SECOND_FACTORS for one in (methods if isinstance(methods, list) else [methods])):
        return None
    if isinstance(signed_in, str):
        with suppress(ValueError):
            moment = datetime.fromisoformat(signed_in)
            return moment.timestamp() if moment.tzinfo else None
    return signed_in if isinstance(signed_in, int | float) else None


SECOND_FACTOR_MAX_AGE_S = 300
"""How recently a caller must have used a second factor in order to break the glass."""
