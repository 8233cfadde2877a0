"""Remember which records each vault access covers, so that patients and privacy officers can see them.

The access log has only a salted commitment to that list. The reader has to open it to fetch any record, and the vault
keeps the opening. Whoever has the log entry can therefore verify the list.
"""

from dataclasses import dataclass, field

import structlog
import trio
from cachetools import TTLCache

from p2pledger.custodian.access_log import spool
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.health.access.log import LogLine
from p2pledger.health.records.commitments import scope_commit
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import StoreError
from p2pledger.records.wire.privacy_wire import AccessScope

_TABLE = "access scopes"
_WAIT_S = 1.0
"""How long a reader waits for a busy database. The write then finishes in the background."""
_KEPT_MAX, _KEPT_S = 10_000, 60
_log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class AccessScopes:
    """Stores the scope of each access that the organisation's vault has served."""

    tables: Tables
    _kept: TTLCache[bytes, bool] = field(default_factory=lambda: TTLCache(_KEPT_MAX, _KEPT_S))
    """The hashes of the scopes that were just stored. Every fetch of an access brings its scope again."""

    async def keep(self, access_id: bytes, scope: AccessScope) -> None:
        """Store the scope of an allowed access. A failure is only logged, because it must not hold up treatment."""
        if (digest := sha256(access_id + encode(scope))) in self._kept:
            return
        with trio.move_on_after(_WAIT_S):
            if await trio.to_thread.run_sync(self._store, access_id, scope, abandon_on_cancel=True):
                self._kept[digest] = True

    def of(self, line: LogLine) -> AccessScope | None:
        """Return the scope of a log entry, if this vault has served it. This call blocks, and may raise StoreError."""
        row = None if line.decision else self.tables.get(_TABLE, line.access_id + line.scope_commit)
        return None if row is None else decode(AccessScope, row, ROW_BYTES_MAX)

    def _store(self, access_id: bytes, scope: AccessScope) -> bool:
        key = access_id + scope_commit(scope.salt, scope.records)
        try:
            spool.write_or_spool(self.tables, "access scopes", encode((key, encode(scope))), self._write)
        except StoreError as error:
            _log.error("store_failed", error=str(error))
            return False
        return True

    def store_spooled(self) -> None:
        """Store the scopes that were spooled while the database was down. Blocks, and raises StoreError."""
        spool.drain(self.tables, "access scopes", self._write)

    def _write(self, item: bytes) -> None:
        key, scope = decode(tuple[bytes, bytes], item, ROW_BYTES_MAX)
        if self.tables.get(_TABLE, key) is None:
            self.tables.put(_TABLE, {key: scope})
