"""Parameter types that parse what users type: ids, times, durations, labels and compartments."""

import re
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any

import click

from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from p2pledger.health.records.commitments import RecordRef
    from p2pledger.health.wire.feed_api import Cursor
    from p2pledger.wallet.consents import Compartment

_REF = re.compile(r"([0-9a-fA-F]{32})/([0-9]{1,9})")
_UNITS_MS = {
    name: seconds * 1_000
    for names, seconds in (
        ("s sec second", 1),
        ("m min minute", 60),
        ("h hr hour", 3_600),
        ("d day", 86_400),
        ("w wk week", 7 * 86_400),
        ("mo month", 30 * 86_400),
        ("y yr year", 365 * 86_400),
    )
    for name in names.split()
}
_SPAN = re.compile(r"\s*([0-9]{1,9})\s*([A-Za-z]+)\s*")
_SPAN_MS_MAX = 200 * 366 * DAY_MS
ACTOR_KINDS = ("person", "organisation", "role", "group")


class Hex(click.ParamType[bytes]):
    """Bytes written in hexadecimal, with any one of the given lengths in bytes."""

    name = "hex"

    def __init__(self, *lengths: int) -> None:
        self.lengths = lengths

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> bytes:
        if isinstance(value, bytes):
            return value
        if not re.fullmatch(r"[0-9a-fA-F]*", value) or len(value) not in {2 * length for length in self.lengths}:
            digits = " or ".join(str(2 * length) for length in self.lengths)
            self.fail(f"{value!r} is not {digits} hexadecimal digits", param, ctx)
        return bytes.fromhex(value)


class LabelValue(click.ParamType[bytes | str]):
    """A security label, given by its handle or by a code such as PSY.

    Codes are translated to handles with the file that 'consent names' writes.
    """

    name = "hex"  # The released type name, which programs that inspect our options rely on.

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> bytes | str:
        from p2pledger.health.fhir.sensitivity import SENSITIVE

        if isinstance(value, bytes) or re.fullmatch(r"[0-9a-fA-F]*", value):
            return Hex(16).convert(value, param, ctx)
        code = str(value).upper()
        if code not in ("R", *SENSITIVE):
            self.fail(
                f"{value!r} is neither a label handle nor one of the codes R, {', '.join(sorted(SENSITIVE))}",
                param,
                ctx,
            )
        return code


class DurationValue(click.ParamType[int]):
    """A duration such as 30m, 24h, 7d, 1y or "2 weeks", in milliseconds. A month is 30 days and a year is 365."""

    name = "span"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        if isinstance(value, int):
            return value
        parts = _SPAN.findall(value) if re.fullmatch(f"(?:{_SPAN.pattern})+", value) else []
        units = [_UNITS_MS.get(unit.lower().removesuffix("s" if len(unit) > 2 else ""), 0) for _, unit in parts]
        milliseconds = sum(int(count) * unit for (count, _), unit in zip(parts, units, strict=True))
        if not all(units) or not 0 < milliseconds <= _SPAN_MS_MAX:
            self.fail(f"{value!r} is not a duration such as 90s, 30m, 24h, 7d, 2 weeks, 6 months or 1y", param, ctx)
        return milliseconds


class Instant(click.ParamType[int]):
    """A time with its zone, such as 2026-11-22T08:00:00Z, or a day in local time, in milliseconds since 1970."""

    name = "instant"

    def __init__(self, is_end: bool = False) -> None:
        """If `is_end` is true, a plain date means the end of that day rather than its start."""
        self._days = timedelta(days=int(is_end))

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        if isinstance(value, int):
            return value
        try:
            found = datetime.fromisoformat(value.replace(" UTC", "Z"))  # Accept the format that `moment` prints.
            if re.fullmatch(r"\d{4}-\d\d-\d\d", value):
                found = (found + self._days).astimezone()
        except ValueError, OverflowError:
            self.fail(f"{value!r} is not a date such as 2027-01-31 or a time such as 2026-11-22T08:00:00Z", param, ctx)
        if found.tzinfo is None:
            self.fail(f"{value!r} has no time zone; end it with Z or an offset like +02:00", param, ctx)
        return int(found.timestamp() * 1000)


class CursorValue(click.ParamType["Cursor"]):
    """A position in the chain, written as HEIGHT:INDEX."""

    name = "place"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> "Cursor":
        from p2pledger.health.wire.feed_api import Cursor
        from p2pledger.primitives.ids import Height

        if isinstance(value, Cursor):
            return value
        match = re.fullmatch(r"([0-9]{1,18}):([0-9]{1,9})", value)
        if match is None:
            self.fail(f"{value!r} is not a position such as 120:0 (a block height and a transaction index)", param, ctx)
        return Cursor(Height(int(match[1])), int(match[2]))


class RecordName(click.ParamType[bytes]):
    """A record, given as BATCH/INDEX or by its handle, and converted to the handle."""

    name = "record"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> bytes:
        from p2pledger.health.records.commitments import record_handle

        if isinstance(value, bytes):
            return value
        match = re.fullmatch(r"([0-9a-fA-F]{32})/([0-9]{1,9})", value)
        if match is not None:
            return record_handle(bytes.fromhex(match[1]), int(match[2]))
        return Hex(16).convert(value, param, ctx)


class MonthsValue(click.ParamType[tuple[int, int]]):
    """An inclusive range of months such as 2022-01..2022-12, a single month, or a year."""

    name = "months"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> tuple[int, int]:
        if isinstance(value, tuple):
            return value
        parts = value.split("..")
        found = [re.fullmatch(r"((?:19|2\d)\d\d)(?:-(0[1-9]|1[0-2]))?", part) for part in parts]
        first, last = found[0], found[-1]
        if len(parts) > 2 or first is None or last is None:
            self.fail(
                f"{value!r} is not a year, a month such as 2022-03 or a range such as 2022-01..2022-12", param, ctx
            )
        months = int(first[1] + (first[2] or "01")), int(last[1] + (last[2] or "12"))
        if months[0] > months[1]:
            self.fail(f"{value!r} ends before it begins", param, ctx)
        return months


class CompartmentValue(click.ParamType["Compartment"]):
    """A compartment, written as HANDLE or HANDLE=NAME. `record list` shows both."""

    name = "compartment"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> "Compartment":
        from p2pledger.wallet.consents import Compartment

        if isinstance(value, Compartment):
            return value
        handle, _, name = value.partition("=")
        return Compartment(Hex(16).convert(handle, param, ctx), name or None)


def ref_of(text: str) -> "RecordRef":
    """Parse a record reference of the form BATCH/INDEX. Raise InvalidInput if the text has another form."""
    from p2pledger.health.records.commitments import RecordRef

    match = _REF.fullmatch(text)
    if match is None:
        raise InvalidInput(
            f"record {text!r} does not have the form BATCH/INDEX. 'record list BATCH' shows the records of a batch"
        )
    return RecordRef(bytes.fromhex(match[1]), int(match[2]))
