"""A minimal identity provider for demos and tests: a discovery document, public keys and access tokens."""

import time
from collections.abc import Callable

from joserfc import jwt
from joserfc.jwk import ECKey, KeySet
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route


class Issuer:
    """A token issuer that signs whatever it is asked to."""

    def __init__(self, audience: str, now_s: Callable[[], float] = time.time) -> None:
        self.url = ""
        """The issuer's URL, set once it is being served."""
        self.audience, self._now_s = audience, now_s
        self.described: dict[str, object] = {}
        """Extra entries for the discovery document."""
        self.renew()

    def renew(self) -> None:
        """Switch to a new signing key."""
        self._key = ECKey.generate_key("P-256", {"use": "sig", "alg": "ES256"}, auto_kid=True)

    def token(self, subject: str, scope: str = "user/*.rs", *, for_s: int = 3600, **claims: object) -> str:
        """Return a token for `subject` that expires in `for_s` seconds. `claims` override the default claims."""
        said: dict[str, object] = {"iss": self.url, "aud": self.audience, "sub": subject, "scope": scope}
        said |= {"exp": int(self._now_s()) + for_s, **claims}
        return jwt.encode({"alg": "ES256", "kid": self._key.kid}, said, self._key)

    def description(self) -> dict[str, object]:
        """Return the identity provider's discovery document."""
        return {"issuer": self.url, "jwks_uri": f"{self.url}/keys", **self.described}

    def keys(self) -> object:
        """Return the public keys as a JSON Web Key Set."""
        return KeySet([self._key]).as_dict(private=False)

    def app(self) -> Starlette:
        """Return a web application that serves the discovery document and the keys."""

        async def describe(request: Request) -> Response:
            return JSONResponse(self.description())

        async def keys(request: Request) -> Response:
            return JSONResponse(self.keys())

        return Starlette(routes=[Route("/.well-known/openid-configuration", describe), Route("/keys", keys)])
