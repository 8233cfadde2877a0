"""Follow the custodian's label tables and role limits, under whatever the gateway's own files say.

The last ones are kept in the gateway's folder, so that it can start while the vault service is down.
"""

from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path

import trio

from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.hospital_rules import Rules, combined_labels
from p2pledger.custodian.ingest.labelling import PROGRAM_FILE, LabellingPolicy
from p2pledger.health.vocabulary import Role
from p2pledger.home.files import put_private
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import (
    Code,
    ConfigError,
    InvalidInput,
    P2PLedgerError,
    Rejected,
    StoreError,
    Unavailable,
)
from p2pledger.records.wire.rules_wire import PART_BYTES, DescribeRules, GetLabelFile, LabelFilePart, RulesReply
from p2pledger.service.role_limits import RoleLimits, RoleLimitTable

FOLLOW_EVERY_S = 5.0
HOME_LABELS = Path("HOME/labels")
"""How messages name the custodian's folder."""
_FILE = "hospital-rules-1.cache"
_ASK_S = 3.0


class _Fetched(Record, frozen=True):
    reply: RulesReply = RulesReply()
    contents: tuple[tuple[str, bytes], ...] = ()

    def rules(self) -> Rules:
        """Parse the rules. Blocks, and raises InvalidInput."""
        labels = LabellingPolicy.of_files(dict(self.contents), HOME_LABELS)
        return Rules(labels, RoleLimitTable.load(self.reply.role_limits), dict(self.reply.files).get(PROGRAM_FILE))


def _cached(folder: Path) -> tuple[_Fetched, Rules | None]:
    with suppress(OSError, InvalidInput):  # The rules are then fetched again.
        data = (folder / _FILE).read_bytes()
        fetched = decode(_Fetched, data, len(data))
        return fetched, fetched.rules()
    return _Fetched(), None


def with_cached_labels(folder: Path, own: LabellingPolicy) -> LabellingPolicy:
    """Add the tables that the gateway in this folder has last fetched. Blocks."""
    _, home = _cached(folder)
    return own if home is None else combined_labels(own, home.labels)


class GatewayRules:
    """The rules of one gateway process. Until it has learnt the custodian's, using them raises Unavailable."""

    def __init__(
        self, custodian: CustodianClient, folder: Path, labels: Callable[[], LabellingPolicy], limits: RoleLimitTable
    ) -> None:
        """`labels` and `limits` are the gateway's own."""
        self._custodian, self._folder, self._own_labels, self._own_limits = custodian, folder, labels, limits
        self._fetched, self._refreshing, self._problem = _Fetched(), trio.Lock(), ""
        self._last: RulesReply | None = None
        self._home: Rules | None = None
        self._combined: tuple[LabellingPolicy, LabellingPolicy, LabellingPolicy] | None = None
        self.programs = {*limits.services}
        """The subjects of the programs that sign in by themselves. The set is changed in place."""

    def labels(self) -> LabellingPolicy:
        """Return the policy in force, as the same object for as long as it is unchanged."""
        own, home, known = self._own_labels(), self._known().labels, self._combined
        if known is None or known[0] is not own or known[1] is not home:
            known = self._combined = own, home, combined_labels(own, home)
        return known[2]

    def for_reader(self, subject: str, roles: Collection[Role], now_ms: int) -> RoleLimits:
        """Return a reader's limits, as `RoleLimitTable.for_reader` does."""
        return self._own_limits.over(self._known().limits).for_reader(subject, roles, now_ms)

    def undeclared_programs(self) -> list[str]:
        """Return the known programs whose settings do not say whether they are sources."""
        limits = self._own_limits if self._home is None else self._own_limits.over(self._home.limits)
        return [name for name, one in limits.services.items() if one.source is None]

    def _known(self) -> Rules:
        if self._home is None:
            raise Unavailable("this gateway has yet to get the label tables and role limits from its vault service")
        return self._home

    async def load(self) -> None:
        """Get the first rules: the custodian's if it answers, and otherwise the last known ones."""
        fetched, home = await trio.to_thread.run_sync(_cached, self._folder)
        if home is not None:
            self._use(fetched, home)
            self._last = fetched.reply
        with suppress(P2PLedgerError, trio.TooSlowError):
            await self.refresh()

    async def prepare(self) -> None:
        """Try to get the rules before a request needs them, if the vault service was down at the first start."""
        if self._home is None:
            with suppress(P2PLedgerError, trio.TooSlowError):
                await self.refresh()

    async def refresh(self) -> None:
        """Fetch what has changed. Raises the custodian client's errors, or TooSlowError."""
        reply = await self._describe()
        async with self._refreshing:
            if reply == self._last:
                return
            before, kept = dict(self._fetched.reply.files), dict(self._fetched.contents)
            contents = [
                (name, kept[name] if before.get(name) == digest else await self._file(name, digest))
                for name, digest in reply.files
                if name != PROGRAM_FILE
            ]
            self._use(*await trio.to_thread.run_sync(self._parse_and_keep, _Fetched(reply, tuple(contents))))
            self._last = reply

    def _parse_and_keep(self, fetched: _Fetched) -> tuple[_Fetched, Rules]:
        """Return the new rules, with the last usable label tables if the new ones are broken."""
        try:
            rules, self._problem = fetched.rules(), fetched.reply.problem
        except InvalidInput as error:
            self._problem = str(error)
        if self._problem:
            fetched = _Fetched(RulesReply(fetched.reply.role_limits, self._fetched.reply.files), self._fetched.contents)
            rules = fetched.rules()
        with suppress(OSError, StoreError):  # The next start then has to ask.
            put_private(self._folder / _FILE, encode(fetched))
        return fetched, rules

    def _use(self, fetched: _Fetched, home: Rules) -> None:
        self._fetched, self._home = fetched, home
        self.programs.clear()
        self.programs.update(self._own_limits.services, home.limits.services)

    async def _describe(self) -> RulesReply:
        try:
            with trio.fail_after(_ASK_S):
                return await self._custodian.links.ask(self._custodian.address, DescribeRules(), RulesReply)
        except Rejected as error:
            if error.code is not Code.E_FORMAT:
                raise
            return self._fetched.reply  # The service runs release 0.4.0 or earlier.

    async def _file(self, name: str, digest: bytes) -> bytes:
        links, parts = self._custodian.links, list[bytes]()
        while not parts or len(parts[-1]) == PART_BYTES:
            request = GetLabelFile(name, len(parts) * PART_BYTES)
            parts.append((await links.ask(self._custodian.address, request, LabelFilePart)).data)
        if sha256(data := b"".join(parts)) != digest:
            raise Unavailable(f"{name} changed while it was being fetched")
        return data

    async def check(self, *, uses_labels: bool) -> None:
        """Raise ConfigError if the home's tables are broken, or if the gateway has copies that differ."""
        await self.refresh()
        if self._problem:
            raise ConfigError(f"the gateway goes on with its last label tables: {self._problem}")
        home = self._known()
        own = Rules(home.labels, self._own_limits, home.program)
        if uses_labels:
            own = await trio.to_thread.run_sync(Rules.of, self._own_labels(), self._own_limits)
        if differing := ", ".join(own.differences(home)):
            raise ConfigError(f"the gateway's folder and the home differ in {differing}; keep the rules in the home")
