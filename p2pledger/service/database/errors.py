"""The ways in which a store fails for a while. One that needs an operator is an UnusableStore."""

from p2pledger.primitives.errors import StoreError, Unavailable


class DatabaseError(StoreError):
    """A database has failed, as opposed to an object store or a file."""


class StoreUnavailable(DatabaseError, Unavailable):
    """The store is busy or cannot be reached. The same call may succeed later."""


class StoreUnreachable(StoreUnavailable):
    """The database server does not answer, or commits no writes. The next call connects again."""


class CommitUnknown(StoreUnreachable):
    """The connection failed during a commit, so the change may or may not have been made. It is never retried."""


class LockLost(StoreUnavailable):
    """A lock could not be renewed in time, and another process may have it now."""


class LockBusy(Unavailable):
    """Somebody else holds a lock, and has not released it in time."""
