"""Keep the staff's sessions where every staff server finds them. `sessions.py` has the cookies and redirects.

Sessions, confirmations and open emergencies have a store of their own. A backup must not bring them back, and signing
in must not wait for the custodian's write lock.
"""

import secrets
from dataclasses import dataclass

from p2pledger.custodian.service.database import ROW_BYTES_MAX
from p2pledger.home.store_settings import Location
from p2pledger.portal.staff.sign_in import SESSION_S, SignedIn
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.service.database.keys import StoreKeys
from p2pledger.service.database.rows import Rows
from p2pledger.service.database.store import Store
from p2pledger.wallet.keyring import Custodian

SESSIONS_FILE = "staff-sessions.db"
SESSIONS_PER_PERSON_MAX = 8
_SESSIONS, _BY_PERSON, _FINISHED = "sessions", "sessions by person", "finished sign-ins"


def open_session_store(office: Location, custodian: Custodian) -> Store:
    """Open the staff servers' store, which is beside the custodian's or on the same server."""
    location = Location(office.file.with_name(SESSIONS_FILE), office.server)
    return Store(location, StoreKeys.derive(custodian.handle_key, "staff sessions"))


@dataclass(frozen=True, slots=True)
class SignIns:
    """The current sessions, by cookie. All calls block, and raise StoreError."""

    store: Store
    realm: str
    """`RelyingParty.realm`. A session counts only where it is the same."""

    def begin(self, person: SignedIn, sign_in: str) -> str | None:
        """Start a session and return its cookie, or None if the sign-in with this id has started one before.

        If the person has too many sessions, the oldest ones end.
        """
        cookie, kept_until_ms = secrets.token_urlsafe(32), self.store.now_ms() + SESSION_S * 1000
        with self.store.transaction() as rows:
            if rows.increment(_FINISHED, self._name(sign_in), expires_ms=kept_until_ms) > 1:
                return None
            own = _sessions_of(rows, person.subject)
            rows.delete(_SESSIONS, own[: 1 - SESSIONS_PER_PERSON_MAX])
            rows.put(_SESSIONS, {self._name(cookie): person.dump()}, int(person.ends_s * 1000))
            names = (*own[1 - SESSIONS_PER_PERSON_MAX :], self._name(cookie))
            # The list must outlive every session in it, even one from a server whose clock is ahead.
            rows.put(_BY_PERSON, {person.subject.encode(): encode(names)}, kept_until_ms + SESSION_S * 1000)
        return cookie

    def find(self, cookie: str) -> SignedIn | None:
        """Return the person behind a cookie, or None if the session is unknown or has expired."""
        data = self.store.get(_SESSIONS, self._name(cookie)) if cookie else None
        found = None if data is None else SignedIn.load(data)
        return found if found is not None and self.store.now_ms() < found.ends_s * 1000 else None

    def end(self, cookie: str) -> None:
        """Sign one browser out."""
        if cookie:
            self.store.delete(_SESSIONS, [self._name(cookie)])

    def end_all(self, subject: str) -> None:
        """Sign somebody out everywhere."""
        with self.store.transaction() as rows:
            rows.delete(_SESSIONS, _sessions_of(rows, subject))
            rows.delete(_BY_PERSON, [subject.encode()])

    def _name(self, cookie: str) -> bytes:
        """Hash a cookie, so that not even the store's key reveals it."""
        return sha256(encode((self.realm, cookie)))


def _sessions_of(rows: Rows, subject: str) -> list[bytes]:
    """Return the names of a person's current sessions, oldest first."""
    data = rows.get(_BY_PERSON, subject.encode())
    return [] if data is None else [*rows.get_many(_SESSIONS, decode(tuple[bytes, ...], data, ROW_BYTES_MAX))]
