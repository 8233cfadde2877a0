"""Keep gateways that share a store on the same label tables (`custodian/two_machines/operator_files.py`).

A gateway reads its own files only when it starts, and stores those that were edited. From then on it follows the
store. It remembers the last tables in its spool, so that it can start while the database is down.
"""

from contextlib import suppress
from pathlib import Path

import structlog
import trio

from p2pledger.custodian.ingest.label_files import LabelFiles
from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.custodian.two_machines.operator_files import Version
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import InvalidInput, StoreError, Unavailable
from p2pledger.service.database.errors import StoreUnavailable
from p2pledger.service.database.keys import ROW_BYTES_MAX
from p2pledger.service.database.store import Store

FOLLOW_EVERY_S = 2.0
_LAST = "label tables"

_log = structlog.get_logger()


class SharedTables:
    """The labelling policy of one gateway process."""

    def __init__(self, folder: Path, store: Store, local: Store) -> None:
        """Check the gateway's own files. `local` is a store on this machine. Raises InvalidInput."""
        self.labels, self._store, self._local = LabelFiles(folder, store, local), store, local
        own = LabellingPolicy.of_folder(folder)
        self._policy: LabellingPolicy | str = "the database has not answered yet" if store.is_shared else own
        """The policy, or why there is none."""
        self._versions: dict[str, Version] | None = None
        self.is_in_use = False
        """Whether the gateway follows the tables, which it does in overlay mode."""

    def __call__(self) -> LabellingPolicy:
        """Return the policy in force. Raises Unavailable if it is unknown, since ours might label too little."""
        if isinstance(self._policy, str):
            raise Unavailable(f"this gateway lacks the label tables that the others use: {self._policy}")
        return self._policy

    def load(self) -> None:
        """Get the first policy, from the spool if the database is down. Blocks, and raises StoreError."""
        try:
            self.update()
        except StoreUnavailable:
            if self._store.is_shared and (data := self._local.get(_LAST, b"")) is not None:
                self._use(dict(decode(tuple[tuple[str, bytes], ...], data, ROW_BYTES_MAX)))

    def update(self) -> None:
        """Follow the store, after storing this gateway's edits the first time. Blocks, and raises StoreError."""
        files = self.labels.files
        versions = files.in_force() if self._versions is None else files.stored() or {}
        is_new = versions != self._versions or isinstance(self._policy, str)
        if versions is not None and is_new and (contents := files.contents(versions)) is not None:
            self._use(contents)
            if versions != self._versions:
                self._local.put(_LAST, {b"": encode(tuple(sorted(contents.items())))})
            self._versions = versions

    def _use(self, contents: dict[str, bytes]) -> None:
        try:
            self._policy = self.labels.policy_of(contents)
        except InvalidInput as error:
            if self._policy != str(error):
                _log.error("label_tables_unusable", reason=str(error))
            self._policy = str(error)

    async def follow(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Load the policy, and keep it current until cancelled. The gateway logs failures of its store elsewhere."""
        await trio.to_thread.run_sync(self.load)
        self.is_in_use = True
        task_status.started()
        while self._store.is_shared:
            await trio.sleep(FOLLOW_EVERY_S)
            with suppress(StoreError, InvalidInput):
                await trio.to_thread.run_sync(self.update, abandon_on_cancel=True)
