"""Try one source after another for the lines that a running node lacks, the cheapest first (`node lines import`)."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.line_import import ImportCount, LineImport, begin_check, settled_status
from p2pledger.client.plurals import counted
from p2pledger.execution.logs import LogFormat
from p2pledger.home.home import Home
from p2pledger.network.status_api import LineStatusReply
from p2pledger.node.maintenance.line_files import log_format_in
from p2pledger.node.maintenance.line_repair import OtherLines, lines_in
from p2pledger.node.maintenance.line_sources import LineSources, executed_lines, snapshot_lines
from p2pledger.node.maintenance.resync import Progress
from p2pledger.node.storage.archives import archives_in
from p2pledger.primitives.errors import ConfigError, Divergence, InvalidInput, ProofError, Rejected, StoreError

LINE_STORE_VERSION = 3

_Source = tuple[str, Callable[[], AbstractContextManager[OtherLines]], bool]
"""A source's name, how to open it, and whether its lines are trusted without a proof."""


@dataclass
class Importer:
    """One run of `node lines import`."""

    home: Home
    sources: LineSources
    scratch: Path
    trusts_backups: bool
    progress: Progress
    say: Callable[[str], None]
    count: ImportCount = field(default_factory=ImportCount)

    async def run(self, ledger: LedgerClient) -> LineStatusReply:
        """Import what the sources have, and return the node's new status. A bad source is reported and skipped."""
        status = await settled_status(ledger)
        if not _lacking(status):
            self.say("checking every log against its head")
            await begin_check(ledger)
            status = await settled_status(ledger)
        logs = log_format_in(self.home.founding, LINE_STORE_VERSION)
        assert logs is not None, "the node has answered a request about its line store"
        stored = list(self._stored(logs))
        while True:  # A later source may have the line that proves those of an earlier one.
            before, status = status, await self._try_all(ledger, stored, status)
            if len(stored) < 2 or _lacking(status) in (0, _lacking(before)):
                return await self._try_all(ledger, list(self._executed(logs)), status)

    def _stored(self, logs: LogFormat) -> Iterator[_Source]:
        for path in self.sources.stores:
            yield str(path), partial(lines_in, path, logs, self.home.founding.chain, self.scratch), self.trusts_backups
        for path in self.sources.snapshots:
            yield str(path), partial(snapshot_lines, path, logs, self.home, self.scratch), False

    def _executed(self, logs: LogFormat) -> Iterator[_Source]:
        """Execution from the genesis proves every line, because it must give the roots in the headers."""
        for base in self.sources.stores:
            yield f"the blocks after {base}", partial(self._execute, logs, base), self.trusts_backups
        yield "the blocks from the first one on", partial(self._execute, logs, None), True

    @contextmanager
    def _execute(self, logs: LogFormat, base: Path | None) -> Iterator[OtherLines]:
        own = [] if self.home.archives is None else [one.path for one in archives_in(self.home.archives)]
        archives = [*own, *self.sources.archives]
        with executed_lines(self.home, logs, base, archives, self.scratch, self.progress) as (lines, lacked):
            if lacked is not None:
                self.say(
                    f"block {lacked} is not whole in this node's ledger or in the archives, so execution ends there"
                )
            yield lines

    async def _try_all(self, ledger: LedgerClient, sources: list[_Source], status: LineStatusReply) -> LineStatusReply:
        for name, opened, is_trusted in sources:
            if not _lacking(status):
                break
            self.say(f"looking for {counted(_lacking(status), 'line')} in {name}")
            taken, refused, total = self.count.taken, self.count.refused, self.count.taken + _lacking(status)
            try:
                with opened() as lines:
                    progress = partial(self._show_progress, total)
                    await LineImport(ledger, self.count, is_trusted, progress).run(*lines)
            except Rejected:
                raise
            except (ConfigError, Divergence, InvalidInput, ProofError, StoreError, OSError) as error:
                self.say(f"warning: this source cannot be used: {error}")
            if self.count.refused > refused:
                self.say(f"warning: it has wrong lines in {counted(self.count.refused - refused, 'place')}")
            self.say(f"found {self.count.taken - taken:,}")
            status = await settled_status(ledger)
        return status

    def _show_progress(self, total: int, done: int) -> None:
        self.progress("importing lines", done, total)


def _lacking(status: LineStatusReply) -> int:
    return (status.own.missing or 0) + status.own.lost
