"""Manage staff sessions: the sign-in redirects, session cookies, and protection against cross-site requests.

Nothing is kept in memory, so any staff server of the organisation can take any step. While the database is unreachable,
nobody has a session, because nobody can tell who has signed out. A sign-in with a second factor then yields an
*emergency pass* instead: an encrypted cookie that lasts as long as that factor is fresh, and that is good only for
finding a patient and opening their emergency note. Role and device are then checked against this machine's copy of the
database.
"""

import hmac
import secrets
import time
from collections.abc import Collection
from dataclasses import dataclass, replace
from functools import partial

import structlog
import trio
from starlette.requests import HTTPConnection, Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import Route

from p2pledger.moved import names_of
from p2pledger.portal.staff.errors import PassOnly
from p2pledger.portal.staff.organisation import Employer
from p2pledger.portal.staff.session_store import SignIns
from p2pledger.portal.staff.sign_in import RETURN_PATH, CodeFlow, SignedIn
from p2pledger.primitives.errors import Code, Rejected, StoreError, Unavailable
from p2pledger.service.database.errors import StoreUnreachable
from p2pledger.service.database.keys import StoreKeys
from p2pledger.service.http.auth.tokens import SECOND_FACTOR_MAX_AGE_S
from p2pledger.service.http.errors import NO_PROVIDER, RequestError

SIGN_IN_S = 600
HINT_CHARACTERS_MAX = 512
_BEGUN, _SESSION, _PASS = "begun", "staff", "emergency"

log = structlog.get_logger()


class SignedOut(Exception):
    """Raised for a request that has no valid session."""


@dataclass(frozen=True, slots=True)
class StaffSessions:
    """Signs staff in and out, and identifies the person behind each request."""

    flow: CodeFlow
    employer: Employer
    operators: Collection[str]
    """The subjects of the operators. They are not on the staff list, which has only the chain's roles."""
    sign_ins: SignIns

    def routes(self) -> list[Route]:
        """Return the routes that redirect a browser to the identity provider, and that receive it afterwards."""
        return [Route("/staff/sign-in", self._start_sign_in), Route(RETURN_PATH, self._finish_sign_in)]

    async def active_person(self, request: HTTPConnection) -> SignedIn:
        """Return who is signed in, and end the sessions of somebody whom the identity provider has deactivated.

        Raises SignedOut, PassOnly, StoreError, or Rejected(E_ROLE) if the request comes from another site.
        """
        if self._pass_holder(request) is not None:
            raise PassOnly
        found = await trio.to_thread.run_sync(self.sign_ins.find, self._cookie(request, _SESSION))
        if found is None:
            raise SignedOut
        if await self.employer.is_deactivated(found.subject):
            await self.end_all(found.subject)
            raise SignedOut
        return found

    async def person_in_emergency(self, request: HTTPConnection) -> SignedIn:
        """Like `active_person`, but accept an emergency pass too. The caller checks role and device, as always."""
        return self._pass_holder(request) or await self.active_person(request)

    async def sign_out(self, request: Request) -> None:
        """End a browser's session on all servers. The session at the identity provider is not affected."""
        await trio.to_thread.run_sync(self.sign_ins.end, self._cookie(request, _SESSION))

    async def end_all(self, subject: str) -> None:
        """Sign somebody out everywhere."""
        await trio.to_thread.run_sync(self.sign_ins.end_all, subject)

    def delete_cookies(self, response: Response) -> None:
        """Make a browser forget who has signed in."""
        for cookie in (_BEGUN, _SESSION, _PASS):
            response.delete_cookie(self._cookie_name(cookie), secure=self._is_tls)

    async def _start_sign_in(self, request: Request) -> Response:
        cookie, query = f"{int(time.time()) + SIGN_IN_S}.{secrets.token_urlsafe(32)}", request.query_params
        hint = query.get("as", "")[:HINT_CHARACTERS_MAX]
        try:
            address = await self.flow.address(self._secret_of(cookie), hint, again="again" in query)
        except RequestError:
            return _redirect_home("refused=provider")
        response = RedirectResponse(address, 303)
        # Lax, because the browser comes back from the provider's site.
        response.set_cookie(
            self._cookie_name(_BEGUN), cookie, SIGN_IN_S, secure=self._is_tls, httponly=True, samesite="lax"
        )
        return response

    async def _finish_sign_in(self, request: Request) -> Response:
        cookie, query = self._cookie(request, _BEGUN), request.query_params
        if _has_expired(cookie):
            return _redirect_home("refused=token")
        try:
            person = await self.flow.finish(self._secret_of(cookie), query.get("state", ""), query.get("code", ""))
        except RequestError as error:
            return _redirect_home("refused=provider" if error.fault is NO_PROVIDER else "refused=token")
        try:
            return await self._begin_session(request, person)
        except StoreError as error:
            log.error("store_failed", error=str(error))
            is_outage = isinstance(error, StoreUnreachable) or self.employer.tables.is_down
            return self._issue_pass(person) if is_outage else _redirect_home("refused=storage")
        except Unavailable:
            return _redirect_home("refused=list")

    async def _begin_session(self, request: Request, person: SignedIn) -> Response:
        employee = partial(self.employer.employee, person.subject)
        if person.subject not in self.operators and await self.employer.tables.despite_outage(employee) is None:
            return _redirect_home("refused=role")
        await self.sign_out(request)
        session = await trio.to_thread.run_sync(self.sign_ins.begin, person, self._cookie(request, _BEGUN))
        return _redirect_home("refused=token") if session is None else self._admit(_SESSION, session)

    def _issue_pass(self, person: SignedIn) -> Response:
        if person.second_factor_s is None or not person.has_fresh_factor(time.time()):
            return _redirect_home("refused=database")
        holder = replace(person, ends_s=min(time.time(), person.second_factor_s) + SECOND_FACTOR_MAX_AGE_S)
        return self._admit(_PASS, self._keys(_PASS).seal(b"", holder.dump(), b"").hex())

    def _admit(self, cookie: str, value: str) -> Response:
        """Give a browser one cookie, and delete the others, which may be those of the last person at that machine."""
        response = _redirect_home()
        for other in (_BEGUN, _SESSION, _PASS):
            if other != cookie:
                response.delete_cookie(self._cookie_name(other), secure=self._is_tls)
        response.set_cookie(self._cookie_name(cookie), value, secure=self._is_tls, httponly=True, samesite="strict")
        return response

    def _secret_of(self, cookie: str) -> bytes:
        """Return the secret of one sign-in. It covers the time in the cookie, so a browser cannot extend that."""
        return hmac.digest(self._keys(_BEGUN).cipher_key, cookie.encode(), "sha256")

    def _keys(self, cookie: str) -> StoreKeys:
        """Derive the keys for one kind of cookie, which are the same on all servers of a realm."""
        return StoreKeys.derive(self.employer.wallet().custodian.handle_key, f"cookie {cookie} {self.flow.party.realm}")

    def _pass_holder(self, request: HTTPConnection) -> SignedIn | None:
        """Return whose valid emergency pass a request has, if any. Raises Rejected(E_ROLE) for another site's."""
        if request.headers.get("origin") != self.flow.party.base:
            raise Rejected(Code.E_ROLE, f"only pages of {self.flow.party.base} may ask here")
        if not (cookie := self._cookie(request, _PASS)):
            return None
        try:
            found = SignedIn.load(self._keys(_PASS).open(bytes.fromhex(cookie), b"", "the cookie")[1])
        except ValueError, StoreError:
            return None
        return replace(found, is_emergency_only=True) if time.time() < found.ends_s else None

    @property
    def _is_tls(self) -> bool:
        return self.flow.party.base.startswith("https:")

    def _cookie(self, request: HTTPConnection, cookie: str) -> str:
        return request.cookies.get(self._cookie_name(cookie), "")

    def _cookie_name(self, cookie: str) -> str:
        """Return a cookie's full name.

        Under TLS, the `__Host-` prefix keeps other hosts of the domain from setting it.
        """
        return f"{'__Host-' if self._is_tls else ''}p2pledger-{cookie}"


def _has_expired(begun: str) -> bool:
    try:
        return int(begun.partition(".")[0]) <= time.time()
    except ValueError:
        return True


def _redirect_home(query: str = "") -> Response:
    return RedirectResponse(f"/?staff&{query}" if query else "/?staff", 303)


__getattr__ = names_of(__name__)
