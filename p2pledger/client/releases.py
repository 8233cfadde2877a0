"""Summarise what the log says about whether records were handed out.

For records in a vault, an allowed access is only a permission. To decrypt a record, the reader needs key shares from t
validators, and each validator reports for how many records it released shares. Reports follow the release, so a
checkpoint may not include the newest ones. A gateway in front of a FHIR server needs no keys, and marks its accesses
instead (see `access_marks`).
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from p2pledger.chain.validators import ValidatorSet
from p2pledger.client.access_marks import GATEWAY, needs_no_keys, shown_in_outage_ms, stem_of
from p2pledger.client.plurals import counted
from p2pledger.client.times import instant
from p2pledger.health.access.leases import closes_in, is_close, is_opening
from p2pledger.health.access.log import LogLine
from p2pledger.health.key_release.release_log import ReleaseLine
from p2pledger.primitives.errors import Code


@dataclass(frozen=True, slots=True)
class Release:
    """The key releases reported for one access."""

    records: int
    """The largest number of records for which any one validator released key shares."""
    validators: int
    """How many validators reported that they released key shares."""
    of: int
    """The total number of validators."""
    enough: int
    """How many shares are needed to decrypt a record."""
    first_ms: int | None
    """The block time of the first report, or None if there is none. The first share was released earlier."""
    is_by_gateway: bool = False
    """Whether a gateway hands out the records by itself, so that no keys are needed."""
    outage_ms: int | None = None
    """When the gateway showed the records, if that was before the chain could decide."""
    is_repeated: bool = False
    """Whether this is the late report or the close of an access that has an earlier log entry of its own."""
    is_lease: bool = False
    shown: int | None = None
    """How many records were shown under the lease, or None if it is not closed."""

    @property
    def is_open(self) -> bool:
        """Whether enough validators released key shares for the reader to decrypt a record."""
        return self.validators >= max(self.enough, 1)

    @property
    def verdict(self) -> str:
        """Whether the reader received the keys, in words: `yes`, `too few shares`, `no` or `not needed`."""
        if self.is_by_gateway and not self.is_open:
            return "not needed"
        return "yes" if self.is_open else "too few shares" if self.validators else "no"

    @property
    def text(self) -> str:
        """A readable summary: the verdict, the numbers of records and validators, and the time of the first report."""
        if self.is_lease and self.shown is None:
            return "not needed: a gateway's lease that is not closed, so all that it covers may have been shown"
        if self.shown is not None:
            return f"not needed: a gateway's lease, closed with {counted(self.shown, 'record')} shown"
        if self.first_ms is None and self.outage_ms is not None:
            return f"not needed: shown by a gateway at {instant(self.outage_ms)}, before the ledger could decide"
        if self.first_ms is None:
            return "not needed: handed out by a gateway" if self.is_by_gateway else "no"
        told = f"{counted(self.records, 'record')}, {self.validators} of {self.of} validators"
        lacking = "" if self.is_open else f", {self.enough} needed"
        return f"{self.verdict}: {told}{lacking}, first reported {instant(self.first_ms)}"


@dataclass(frozen=True, slots=True)
class Releases:
    """The key releases reported for all of a patient's accesses and key recoveries."""

    of: int
    """The total number of validators."""
    enough: int
    reports: Mapping[bytes, Mapping[bytes, ReleaseLine]] = field(default_factory=dict)
    """The newest key release report, by access id and validator."""
    first_ms: Mapping[bytes, int] = field(default_factory=dict)
    reported_late: Mapping[tuple[bytes, bytes], int] = field(default_factory=dict)
    """When records were shown, for accesses with both a log entry and a late report, by organisation and id stem."""
    closes: Mapping[int, LogLine] = field(default_factory=dict)
    """The close of each lease, by the number of the line that opened it."""

    @staticmethod
    def of_lines(lines: Sequence[ReleaseLine], validators: ValidatorSet, log: Sequence[LogLine] = ()) -> "Releases":
        """Build the summary from the validators' key release reports, given oldest first, and the access log."""
        reports: dict[bytes, dict[bytes, ReleaseLine]] = {}
        first: dict[bytes, int] = {}
        for line in lines:
            reports.setdefault(line.access_id, {})[line.validator] = line
            first.setdefault(line.access_id, line.time_ms)
        originals = {_name(line) for line in log if line.access_id.startswith(GATEWAY)}
        late = {_name(line): ms for line in log if (ms := _outage_ms(line)) is not None and _name(line) in originals}
        return Releases(validators.n, validators.n - validators.f, reports, first, late, closes_in(log))

    def about(self, access_id: bytes) -> Release:
        """Return the key releases for one access or wallet recovery."""
        told = self.reports.get(access_id, {})
        records = max((line.records for line in told.values()), default=0)
        return Release(records, len(told), self.of, self.enough, self.first_ms.get(access_id))

    def of_line(self, line: LogLine) -> Release | None:
        """Return the key releases for an access log entry, or None if it was denied and nothing was shown."""
        if is_opening(line) or is_close(line):
            close = line if is_close(line) else self.closes.get(line.sequence)
            lease = replace(self.about(line.access_id), is_by_gateway=True, is_lease=True)
            return replace(lease, is_repeated=close is line, shown=None if close is None else close.n_records)
        own_ms, reported_ms = _outage_ms(line), self.reported_late.get(_name(line))
        outage_ms = reported_ms if own_ms is None else own_ms
        if line.decision != Code.OK and outage_ms is None:
            return None
        return replace(
            self.about(line.access_id),
            is_by_gateway=needs_no_keys(line.access_id),
            outage_ms=outage_ms,
            is_repeated=own_ms is not None and reported_ms is not None,
        )

    def told(self, line: LogLine) -> str:
        """Describe the key releases for an access log entry in words."""
        found = self.of_line(line)
        if found is None:
            return "-"
        if not found.validators and line.basis == "owner":
            return "no: patients open their own records with their own keys"
        if line.basis == "btg" and not line.compartments:
            # Verifying an exported log compares this text, so it keeps the older word.
            return "opened without the ledger, from an emergency summary"
        return found.text

    def recoveries(self, lines: Sequence[LogLine]) -> list[tuple[bytes, Release]]:
        """Return (id, key releases) for each wallet recovery, in which the validators released a patient's old box
        keys.

        A report counts as a recovery if it matches none of the access log entries in `lines`.
        """
        accesses = {line.access_id for line in lines}
        return [(name, self.about(name)) for name in self.reports if name not in accesses]


def _name(line: LogLine) -> tuple[bytes, bytes]:
    return line.organisation, stem_of(line.access_id)


def _outage_ms(line: LogLine) -> int | None:
    """Return when a log entry says that its records were shown. Strangers can name any organisation, so not theirs."""
    is_stranger = line.actor is None or line.decision == Code.E_UNKNOWN_ACTOR
    return None if is_stranger else shown_in_outage_ms(line.access_id)


NOT_YET = "not yet proven"
"""The text shown instead of the key releases for an access log entry that is newer than the last checkpoint."""
NOTHING_RELEASED = Releases(0, 0)
"""The summary for an access log that has no key release reports."""
