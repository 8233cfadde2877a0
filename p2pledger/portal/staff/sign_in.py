"""Sign staff in at their organisation's identity provider, with OpenID Connect's authorization code flow and PKCE.

The server runs the whole flow, so the page's code contacts no other server and never sees a token. The state, nonce and
verifier follow from one secret, which `sessions.py` derives from a cookie. So an unfinished sign-in is stored nowhere.
"""

import hmac
import json
import time
from base64 import b64encode, urlsafe_b64encode
from dataclasses import dataclass, field
from hashlib import sha256
from urllib.parse import quote_plus, urlencode, urlsplit

import httpx2

from p2pledger.custodian.staff.staff_list import GATEWAY
from p2pledger.moved import names_of
from p2pledger.portal.names import NAME_CHARACTERS_MAX
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import ConfigError
from p2pledger.service.http import client as http
from p2pledger.service.http.auth.settings import TokensSection
from p2pledger.service.http.auth.tokens import SECOND_FACTOR_MAX_AGE_S, Provider
from p2pledger.service.http.errors import BAD_TOKEN, NO_PROVIDER, RequestError

SESSION_S = 8 * 3600
RETURN_PATH = "/staff/signed-in"


@dataclass(frozen=True, slots=True)
class RelyingParty:
    """The staff server's registration as a client of the identity provider."""

    base: str
    """The origin (scheme and host) under which browsers reach the server."""
    issuer: str
    client_id: str
    client_secret: str = field(default="", repr=False)
    """The client secret. Empty for a public client."""
    subject_claim: str = "sub"
    """The claim that names a person as the staff list does."""

    def __post_init__(self) -> None:
        """Raise ConfigError unless both URLs are secure and `base` is an origin."""
        for name, url in (("staff.base or --base", self.base), ("hospital.issuer or --issuer", self.issuer)):
            if not is_secure_url(url):
                raise ConfigError(f"{name} {url!r} must be an https URL; http is allowed only for localhost")
        parts = urlsplit(self.base)
        if self.base != f"{parts.scheme}://{parts.netloc}".lower().removesuffix(":443"):
            raise ConfigError(
                f"staff.base or --base {self.base!r} must be an origin without a path, like https://staff.example.org"
            )

    @property
    def realm(self) -> str:
        """What servers must have in common to accept each other's cookies. Another provider has other subjects."""
        return json.dumps([self.base, self.issuer, self.client_id, self.subject_claim])


@dataclass(frozen=True, slots=True, repr=False)
class SignedIn:
    """A person whom the identity provider has authenticated."""

    subject: str
    name: str
    ends_s: float
    second_factor_s: float | None
    is_emergency_only: bool = False
    """Whether the person has only an emergency pass (`sessions.py`), and no session."""

    def has_fresh_factor(self, now_s: float) -> bool:
        """Return whether the second factor is recent enough to break the glass, by the same rule as at gateways."""
        return self.second_factor_s is not None and now_s - self.second_factor_s <= SECOND_FACTOR_MAX_AGE_S

    def dump(self) -> bytes:
        """Encode who has signed in, and when."""
        factor_ms = None if self.second_factor_s is None else int(self.second_factor_s * 1000)
        return encode((self.subject, self.name, int(self.ends_s * 1000), factor_ms))

    @staticmethod
    def load(data: bytes) -> "SignedIn":
        """Decode what `dump` has returned."""
        subject, name, ends_ms, factor_ms = decode(tuple[str, str, int, int | None], data, len(data))
        return SignedIn(subject, name, ends_ms / 1000, None if factor_ms is None else factor_ms / 1000)


class CodeFlow:
    """Signs staff in at one identity provider. Methods raise NO_PROVIDER, or BAD_TOKEN if a sign-in is not valid."""

    def __init__(self, party: RelyingParty, client: httpx2.AsyncClient) -> None:
        self.party, self._client = party, client
        tokens = TokensSection(issuer=party.issuer, audience=party.client_id, subject_claim=party.subject_claim)
        self._provider = Provider(tokens, self._fetch, time.time)

    async def address(self, secret: bytes, hint: str = "", *, again: bool = False) -> str:
        """Return the provider's sign-in URL for the sign-in with this secret. `again` forces a new authentication."""
        query = {
            "response_type": "code",
            "scope": "openid profile",
            "client_id": self.party.client_id,
            "redirect_uri": self.party.base + RETURN_PATH,
            "state": _derived("state", secret),
            "nonce": _derived("nonce", secret),
            "code_challenge": challenge_of(_derived("verifier", secret)),
            "code_challenge_method": "S256",
            "max_age": str(SECOND_FACTOR_MAX_AGE_S if again else SESSION_S),
            **({"prompt": "login"} if again else {}),
            **({"login_hint": hint} if hint else {}),
        }
        endpoint = await self._endpoint("authorization_endpoint")
        return endpoint + ("&" if "?" in endpoint else "?") + urlencode(query)

    async def finish(self, secret: bytes, state: str, code: str) -> SignedIn:
        """Exchange an authorization code for an ID token, verify the token, and return the person whom it names."""
        if not (code and hmac.compare_digest(state.encode(), _derived("state", secret).encode())):
            raise RequestError(BAD_TOKEN)
        claims = await self._provider.claims((await self._id_token(secret, code)).strip())
        caller = self._provider.caller_of(claims)
        is_ours = claims.get("azp", self.party.client_id) == self.party.client_id
        is_staff = not caller.is_patient and caller.subject != GATEWAY
        if not (is_ours and is_staff and claims.get("nonce") == _derived("nonce", secret)):
            raise RequestError(BAD_TOKEN)
        name = claims.get("name")
        name = name if isinstance(name, str) and name.strip() and name.isprintable() else caller.subject
        return SignedIn(caller.subject, name[:NAME_CHARACTERS_MAX], time.time() + SESSION_S, caller.second_factor_s)

    async def _id_token(self, secret: bytes, code: str) -> str:
        party, headers = self.party, {"content-type": "application/x-www-form-urlencoded"}
        if party.client_secret:
            pair = f"{quote_plus(party.client_id)}:{quote_plus(party.client_secret)}"
            headers["authorization"] = f"Basic {b64encode(pair.encode()).decode()}"
        form = {
            "grant_type": "authorization_code",
            "code": code,
            **({} if party.client_secret else {"client_id": party.client_id}),  # Okta refuses it beside a Basic header.
            "redirect_uri": party.base + RETURN_PATH,
            "code_verifier": _derived("verifier", secret),
        }
        endpoint = await self._endpoint("token_endpoint")
        _, body = await http.post(self._client, endpoint, headers, urlencode(form).encode(), NO_PROVIDER)
        try:
            return str(json.loads(body)["id_token"])
        except (ValueError, KeyError, TypeError, RecursionError) as error:
            raise RequestError(BAD_TOKEN) from error

    async def _endpoint(self, name: str) -> str:
        found = str((await self._provider.discovery_document()).get(name))
        if not found.startswith(("https://", self.party.issuer.rstrip("/") + "/")):
            raise RequestError(NO_PROVIDER)
        return found

    async def _fetch(self, url: str) -> bytes:
        status, body = await http.get(self._client, url, {}, NO_PROVIDER)
        if status != httpx2.codes.OK:
            raise RequestError(NO_PROVIDER)
        return body


def _derived(purpose: str, secret: bytes) -> str:
    return hmac.new(secret, purpose.encode(), "sha256").hexdigest()


def challenge_of(verifier: str) -> str:
    """Return the PKCE challenge for a verifier, by the method S256 (RFC 7636)."""
    return urlsafe_b64encode(sha256(verifier.encode()).digest()).rstrip(b"=").decode()


def is_secure_url(url: str) -> bool:
    """Return whether a URL is safe from eavesdropping: HTTPS, or HTTP to this machine."""
    try:
        parts = urlsplit(url)
    except ValueError:
        return False
    is_loopback = parts.hostname in ("localhost", "127.0.0.1", "::1")
    return bool(parts.hostname) and (parts.scheme == "https" or (is_loopback and parts.scheme == "http"))


__getattr__ = names_of(__name__)
