"""Manage staff sessions: the sign-in redirects, session cookies, and protection against cross-site requests."""

import secrets
from collections.abc import Collection
from dataclasses import dataclass, field

from starlette.requests import HTTPConnection, Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import Route

from p2pledger.http.errors import NO_PROVIDER, RequestError
from p2pledger.moved import names_of
from p2pledger.portal.staff.organisation import Employer
from p2pledger.portal.staff.sign_in import RETURN_PATH, CodeFlow, SignedIn, SignIns
from p2pledger.primitives.errors import Code, Rejected, Unavailable

BEGUN_S = 600
HINT_CHARACTERS_MAX = 512


class SignedOut(Exception):
    """The request is nobody's."""


@dataclass(frozen=True, slots=True)
class StaffSessions:
    """Of one server."""

    flow: CodeFlow
    employer: Employer
    operators: Collection[str]
    """By subject: the staff list has only roles of the chain."""
    sign_ins: SignIns = field(default_factory=SignIns)

    def routes(self) -> list[Route]:
        """Where browsers leave for the provider, and come back."""
        return [Route("/staff/sign-in", self._leave), Route(RETURN_PATH, self._return)]

    def person(self, request: HTTPConnection) -> SignedIn:
        """Whose page of ours asks. Raises SignedOut, and Rejected(E_ROLE) for a page of another site."""
        if request.headers.get("origin") != self.flow.party.base:
            raise Rejected(Code.E_ROLE, f"only pages of {self.flow.party.base} may ask here")
        found = self.sign_ins.find(request.cookies.get(self._name("staff"), ""))
        if found is None:
            raise SignedOut
        return found

    def sign_out(self, request: Request) -> None:
        """Here; the provider has a session of its own."""
        self.sign_ins.end(request.cookies.get(self._name("staff"), ""))

    async def _leave(self, request: Request) -> Response:
        cookie, query = secrets.token_urlsafe(32), request.query_params
        try:
            address = await self.flow.address(cookie, query.get("as", "")[:HINT_CHARACTERS_MAX], again="again" in query)
        except RequestError:
            return _home("provider")
        response = RedirectResponse(address, 303)
        # Lax, because the browser comes back from the provider's site.
        response.set_cookie(self._name("begun"), cookie, BEGUN_S, secure=self._is_tls, httponly=True, samesite="lax")
        return response

    async def _return(self, request: Request) -> Response:
        cookie, query = request.cookies.get(self._name("begun"), ""), request.query_params
        try:
            person = await self.flow.finish(cookie, query.get("state", ""), query.get("code", ""))
            if person.subject not in self.operators and await self.employer.employee(person.subject) is None:
                return _home("role")
        except RequestError as error:
            return _home("provider" if error.fault is NO_PROVIDER else "token")
        except Unavailable:
            return _home("list")
        self.sign_out(request)
        response, session = _home(), self.sign_ins.begin(person)
        response.delete_cookie(self._name("begun"), secure=self._is_tls)
        response.set_cookie(self._name("staff"), session, secure=self._is_tls, httponly=True, samesite="strict")
        return response

    @property
    def _is_tls(self) -> bool:
        return self.flow.party.base.startswith("https:")

    def _name(self, cookie: str) -> str:
        """With the prefix, no other host of the domain can set it."""
        return f"{'__Host-' if self._is_tls else ''}p2pledger-{cookie}"


def _home(refused: str = "") -> Response:
    return RedirectResponse(f"/?staff&refused={refused}" if refused else "/?staff", 303)


__getattr__ = names_of(__name__)
