"""Let one session carry requests for several accounts, each of which has signed the session's challenge.

A gateway uses one session for a whole hospital. Each account's permissions are checked as if it had its own session.
Rate limits apply to the session as a whole, so nobody gains capacity by using more accounts.
"""

from collections.abc import Callable

from p2pledger.moved import names_of
from p2pledger.network.authentication import account_of
from p2pledger.network.ledger_api import Challenge, Hello
from p2pledger.network.port import Session
from p2pledger.primitives.ids import AccountKey, NodeId

ACCOUNTS_MAX = 1_024
"""Verified accounts cached per session. The least recently used one is verified again on its next request."""
STRANGERS_ACCOUNTS_MAX = 16
"""Verified accounts cached per session if the session's own key is not registered."""


class SessionAccounts:
    """The accounts that have made requests over one session."""

    def __init__(
        self,
        own: Session,
        challenge: Challenge,
        server: NodeId,
        role_of: Callable[[AccountKey], str],
        most: int = ACCOUNTS_MAX,
    ) -> None:
        self.own = own
        self._challenge = challenge
        self._server = server
        self._role_of = role_of
        self._most = most
        self._known: dict[Hello, Session] = {}

    def session_of(self, hello: Hello) -> Session:
        """Verify an account's signed hello, unless it is cached, and return a session for that account.

        Raises Rejected(E_SIG).
        """
        session = self._known.pop(hello, None)
        if session is None:
            account = account_of(hello, self._challenge, self._server)
            session = Session(account, self._role_of(account), self.own.address, self.own, self.own.program)
            if len(self._known) >= self._most:
                del self._known[next(iter(self._known))]
        self._known[hello] = session
        return session


__getattr__ = names_of(__name__)
