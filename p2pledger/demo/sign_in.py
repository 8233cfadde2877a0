"""An identity provider for demos, which signs in whoever the URL names without asking for a password."""

import secrets
import time
from collections.abc import Mapping
from html import escape
from urllib.parse import parse_qsl, urlencode

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import HTMLResponse, JSONResponse, RedirectResponse, Response
from starlette.routing import Route

from p2pledger.demo.issuer import Issuer
from p2pledger.portal.staff.sign_in import challenge_of


class PasswordlessProvider:
    """The OAuth authorization code flow, for a single client."""

    def __init__(self, url: str, client_id: str, return_to: str, people: Mapping[str, str]) -> None:
        """Create a provider that will be served at `url`. `people` maps subjects to names."""
        self.issuer, self._return_to, self._people = Issuer(client_id), return_to, people
        self.issuer.url = url
        self.issuer.described = {"authorization_endpoint": f"{url}/authorize", "token_endpoint": f"{url}/token"}
        self.claims: dict[str, object] = {}
        """Claims that override the default ones."""
        self._codes: dict[str, Mapping[str, str]] = {}

    def app(self) -> Starlette:
        """Return the web application, including the issuer's discovery document and keys."""
        own = [Route("/authorize", self._authorize), Route("/token", self._token, methods=["POST"])]
        return Starlette(routes=[*self.issuer.app().routes, *own])

    async def _authorize(self, request: Request) -> Response:
        asked = dict(request.query_params)
        if asked.get("login_hint") not in self._people:
            links = "".join(
                f'<li><a href="?{escape(urlencode({**asked, "login_hint": subject}))}">{escape(name)}</a></li>'
                for subject, name in self._people.items()
            )
            return HTMLResponse(
                f'<html lang="en"><title>Sign in</title><h1>Demonstration: who are you?</h1><ul>{links}'
            )
        code = secrets.token_urlsafe(16)
        self._codes[code] = asked
        return RedirectResponse(f"{self._return_to}?{urlencode({'code': code, 'state': asked.get('state', '')})}", 303)

    async def _token(self, request: Request) -> Response:
        form = dict(parse_qsl((await request.body()).decode(errors="replace")))
        asked = self._codes.pop(form.get("code", ""), None)
        if asked is None or asked.get("code_challenge") != challenge_of(form.get("code_verifier", "")):
            return JSONResponse({"error": "invalid_grant"}, 400)
        subject = asked["login_hint"]
        said = {
            "nonce": asked.get("nonce"),
            "name": self._people[subject],
            "amr": ["mfa"],
            "auth_time": int(time.time()),
        }
        return JSONResponse({"id_token": self.issuer.token(subject, "openid", for_s=60, **{**said, **self.claims})})
