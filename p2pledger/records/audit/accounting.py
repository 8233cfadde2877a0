"""Build the accounting of disclosures that 45 CFR 164.528 entitles a patient to, from a proven access log.

This module decides what is included, and `report.py` formats it. Every allowed access counts as a disclosure, because
the reader may get the records without a key release; reported releases are shown beside it. Denied accesses are left
out, unless a gateway had shown the records during an outage. Exempt disclosures are listed separately, because the
patient may still want to see them.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from p2pledger.client.log_gaps import PartialLog
from p2pledger.client.time_display import moment
from p2pledger.client.times import day, years_before
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import read_json
from p2pledger.records.audit.disclosures import DescribedLine, Exemption
from p2pledger.records.wire.details_wire import DetailGap

YEARS_BACK = 6
ORAL_MS_MAX = 30 * 86_400_000
"""The longest suspension of an accounting of disclosures that an agency may request orally: 30 days.

See 45 CFR 164.528(a)(2)(ii).
"""
_SUSPENSION = "p2pledger/accounting-suspension/1"
_TEXT_MAX = 2_000


@dataclass(frozen=True, slots=True)
class Suspension:
    """An agency's statement that listing its disclosures to the patient would impede its activities.

    Those disclosures are then left out of the accounting for a time, under 45 CFR 164.528(a)(2).
    """

    agency: bytes
    """The organisation whose disclosures are left out."""
    stated_ms: int
    until_ms: int
    is_oral: bool
    document: str
    """A reference to the custodian's record of the statement."""

    @staticmethod
    def load(text: str) -> "Suspension":
        """Parse an agency's suspension of an accounting from JSON. Raises InvalidInput, naming the rule
        that it breaks.
        """
        try:
            parts: Mapping[str, Any] = read_json(text, "a suspension of an accounting")
            if parts["format"] != _SUSPENSION:
                raise InvalidInput(f"not a suspension: format {parts['format']!r}, this version reads {_SUSPENSION!r}")
            agency, document = bytes.fromhex(parts["agency"]), parts["document"]
            stated, until, is_oral = parts["stated_ms"], parts["until_ms"], parts["oral"]
        except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
            raise InvalidInput(f"not a suspension of an accounting: {error}") from error
        if type(stated) is not int or type(until) is not int or type(is_oral) is not bool or len(agency) != 16:
            raise InvalidInput("a suspension needs a 16-byte agency, integers stated_ms and until_ms, and boolean oral")
        if not isinstance(document, str) or not 0 < len(document) <= _TEXT_MAX:
            raise InvalidInput(
                "cannot suspend the accounting of disclosures: 'document' must refer to your record of the agency's "
                f"statement, in 1 to {_TEXT_MAX} characters (45 CFR 164.528(a)(2)(i))"
            )
        if not stated < until:
            period = f"{moment(stated)} to {moment(until)}"
            raise InvalidInput(f"a suspension from {period}: it must end after it starts (45 CFR 164.528(a)(2)(i))")
        if is_oral and until - stated > ORAL_MS_MAX:
            days = (until - stated) / 86_400_000
            raise InvalidInput(
                f"an oral suspension of {days:g} days; more than 30 must be in writing (45 CFR 164.528(a)(2)(ii))"
            )
        return Suspension(agency, stated, until, is_oral, document)

    def holds(self, row: DescribedLine, now_ms: int) -> bool:
        """Return whether this suspension currently excludes an access log entry from the accounting of disclosures."""
        return row.line.organisation == self.agency and self.stated_ms <= now_ms < self.until_ms


@dataclass(frozen=True, slots=True)
class Entry:
    """One disclosure in an accounting, or the summary of several to the same recipient for the same purpose.

    See 45 CFR 164.528(b)(2) and (3).
    """

    rows: tuple[DescribedLine, ...]
    """The access log entries for these disclosures, oldest first."""
    address: str | None
    exemption: Exemption | None

    @property
    def first(self) -> DescribedLine:
        return self.rows[0]

    @property
    def dates(self) -> str:
        """The date or, for several disclosures, the first and last date and their number."""
        first, last = day(self.rows[0].line.time_ms), day(self.rows[-1].line.time_ms)
        if len(self.rows) == 1:
            return first
        say = self.first.language.say
        return say("accounting.repeated", period=say("accounting.period", first=first, last=last), count=len(self.rows))

    @property
    def descriptions(self) -> tuple[str, ...]:
        """What was disclosed, each description once."""
        return tuple(dict.fromkeys(row.description for row in self.rows))

    @property
    def records(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(record for row in self.rows for record in row.records))

    @property
    def released(self) -> str:
        """Whether keys were released or, for several disclosures, for how many of them."""
        if len(self.rows) == 1:
            return self.first.released
        with_keys = [row for row in self.rows if not row.is_by_gateway]
        found = sum(row.release is not None and row.release.is_open for row in with_keys)
        some = [self.first.language.say("accounting.released.some", count=found, all=len(with_keys))]
        by_gateways = dict.fromkeys(row.released for row in self.rows if row.is_by_gateway)
        return "; ".join([*(some if with_keys else ()), *by_gateways])

    @property
    def reasons(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(row.reason for row in self.rows if row.reason is not None))

    @property
    def bases(self) -> tuple[str, ...]:
        """The distinct legal bases of the disclosures, in words."""
        return tuple(dict.fromkeys(row.basis for row in self.rows))

    @property
    def consents(self) -> tuple[str, ...]:
        """References to the consents under which 42 CFR Part 2 records were disclosed."""
        found = (row.consent_reference or row.basis for row in self.rows if row.is_part2)
        return tuple(dict.fromkeys(found))


@dataclass(frozen=True, slots=True)
class Accounting:
    """One patient's accounting of disclosures for a period."""

    pid: bytes
    custodian: str
    chain: bytes
    height: int
    """The height up to which the log is proven to be complete."""
    proven_ms: int
    made_ms: int
    from_ms: int
    entries: tuple[Entry, ...]
    """The disclosures that must be accounted for."""
    exempt: tuple[Entry, ...]
    partial_log: PartialLog | None = field(default=None, repr=False)
    """The log with its gaps, if it may have any."""
    detail_gaps: Sequence[DetailGap] = field(default=(), kw_only=True)
    """The periods for which the custodian may have lost which records were shown."""

    @property
    def has_part2(self) -> bool:
        return any(entry.consents for entry in (*self.entries, *self.exempt))


@dataclass(frozen=True, slots=True)
class ProvenLog:
    """The proven access log from which an accounting of disclosures is made."""

    pid: bytes
    custodian: str
    chain: bytes
    height: int
    proven_ms: int
    rows: Sequence[DescribedLine] = field(repr=False)
    partial_log: PartialLog | None = field(default=None, repr=False)
    """The log with its gaps, if it may have any."""
    detail_gaps: Sequence[DetailGap] = field(default=(), kw_only=True)
    """The periods for which the custodian may have lost which records were shown."""


def account(
    proven: ProvenLog,
    made_ms: int,
    *,
    from_ms: int | None = None,
    addresses: Mapping[str, str] | None = None,
    suspensions: Sequence[Suspension] = (),
) -> Accounting:
    """Build the accounting of disclosures for the period from `from_ms` (by default six years back) to `made_ms`.

    Raises InvalidInput if the period is empty.
    """
    start = years_before(made_ms, YEARS_BACK) if from_ms is None else from_ms
    if start >= made_ms:
        raise InvalidInput(
            f"an accounting from {moment(start)}, made at {moment(made_ms)}, covers no time: the start must be earlier"
        )
    rows = [
        row
        for row in proven.rows
        if row.is_disclosure
        and start <= row.line.time_ms <= made_ms
        and not any(suspension.holds(row, made_ms) for suspension in suspensions)
    ]
    entries = _summed(rows, addresses or {})
    return Accounting(
        pid=proven.pid,
        custodian=proven.custodian,
        chain=proven.chain,
        height=proven.height,
        proven_ms=proven.proven_ms,
        made_ms=made_ms,
        from_ms=start,
        entries=tuple(entry for entry in entries if entry.exemption is None),
        exempt=tuple(entry for entry in entries if entry.exemption is not None),
        partial_log=proven.partial_log,
        detail_gaps=proven.detail_gaps,
    )


def _summed(rows: Sequence[DescribedLine], addresses: Mapping[str, str]) -> list[Entry]:
    """Merge repeated disclosures with the same recipient, purpose and exemption, in order of first occurrence."""
    groups: dict[tuple[Any, ...], list[DescribedLine]] = {}
    for row in rows:
        groups.setdefault((row.recipient, row.line.purpose, row.exemption, row.is_part2), []).append(row)
    return [Entry(tuple(group), addresses.get(group[0].recipient), group[0].exemption) for group in groups.values()]
