"""Configure the node's log: one event per line, and never anything about a patient.

Events have snake_case names in the past tense (`block_committed`) and named fields. A log call may include too much by
mistake, or repeat what an attacker sent, so every event is redacted before it is rendered.
"""

import logging
import re
import sys
import time
import traceback
from collections.abc import Callable, Mapping
from typing import Any, Literal, TextIO

import structlog
from structlog.typing import EventDict, WrappedLogger

from p2pledger.primitives.errors import P2PLedgerError

TEXT_MAX = 200
ITEMS_MAX = 32
DEPTH_MAX = 4
FRAMES_MAX = 20
REPEATS_MAX = 60
"""The maximum number of log lines per minute with the same event name and peer."""
CAUSES_MAX = 1024

_EVENT = re.compile(r"[a-z][a-z0-9]*(_[a-z0-9]+)+|[a-z][a-z0-9]*")
_HEX_RUN = re.compile(r"[0-9A-Fa-f]{32,}")
_KEY = re.compile(r"[a-z][a-z0-9_]{0,47}")
_PERSONAL = frozenset(
    """
    patient pid person subject wallet name names family given surname firstname lastname birth birthdate dob
    address street city postcode zip phone telecom email mail ssn mrn identifier gender note text narrative
    comment display diagnosis condition allergy observation medication resource bundle record records fhir
    payload body operation operations plaintext content secret seed password passphrase token credential private
    share shares capsule salt
    """.split()  # noqa: SIM905 - a list of words reads best as words
)
REDACTED = "[redacted]"

Level = Literal["debug", "info", "warning", "error"]
_SEVERITY = {"debug": logging.DEBUG, "info": logging.INFO, "warning": logging.WARNING, "error": logging.ERROR}


def configure_logs(level: Level, form: Literal["json", "console"], stream: TextIO | None = None) -> None:
    """Route all of this process's structlog output through redaction to `stream`, by default stderr."""
    set_log_level(level)
    render: Any = (
        structlog.processors.JSONRenderer(sort_keys=False, ensure_ascii=True, default=_unknown)
        if form == "json"
        else structlog.dev.ConsoleRenderer(colors=False)
    )
    structlog.configure(
        processors=[
            _threshold,
            structlog.contextvars.merge_contextvars,
            structlog.processors.add_log_level,
            RepeatLimiter(),
            redact,
            structlog.processors.TimeStamper(fmt="iso", utc=True),
            render,
        ],
        wrapper_class=structlog.make_filtering_bound_logger(logging.DEBUG),
        logger_factory=structlog.PrintLoggerFactory(stream or sys.stderr),
        cache_logger_on_first_use=False,  # A cached logger would ignore every later configuration.
    )


class Threshold:
    """A structlog processor that filters by level. Unlike a logger's cached level, it can be changed at run time."""

    def __init__(self, level: Level) -> None:
        self.level = level

    def __call__(self, _logger: WrappedLogger, method: str, event: EventDict) -> EventDict:
        if _SEVERITY.get(method, logging.CRITICAL) < _SEVERITY[self.level]:
            raise structlog.DropEvent
        return event


_threshold = Threshold("info")


def set_log_level(level: Level) -> None:
    """Change this process's log level, with immediate effect."""
    _threshold.level = level


class RepeatLimiter:
    """A structlog processor that rate-limits repeated events, so that one faulty peer cannot fill everybody's disk.

    The next line for the same event in a later minute says how many were left out.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._lines: dict[tuple[object, str], tuple[int, int]] = {}
        """(minute, lines so far) by event and peer."""

    def __call__(self, _logger: WrappedLogger, method: str, event: EventDict) -> EventDict:
        if method in ("debug", "critical"):  # debug output was requested, and a critical line explains a shutdown
            return event
        cause, now = (event.get("event"), str(event.get("node"))), int(self._clock() // 60)
        if len(self._lines) >= CAUSES_MAX:
            self._lines.clear()
        minute, count = self._lines.get(cause, (now, 0))
        if minute != now:
            if count > REPEATS_MAX:
                event["left_out"] = count - REPEATS_MAX
            count = 0
        self._lines[cause] = (now, count + 1)
        if count >= REPEATS_MAX:
            raise structlog.DropEvent
        return event


def redact(_logger: WrappedLogger, _method: str, event: EventDict) -> EventDict:
    """Remove personal values, secrets, control characters and long text from an event. A structlog processor."""
    clean: EventDict = {}
    for key, value in event.items():
        if key == "event":
            clean["event"] = _event_name(value)
        elif key == "exc_info":
            clean["error"] = _error(value)
        elif not isinstance(key, str) or not _KEY.fullmatch(key):
            clean["unnamed"] = REDACTED
        else:
            clean[key] = REDACTED if is_personal(key) else _clean(value, DEPTH_MAX)
    return clean


def is_personal(key: str) -> bool:
    """Return whether a field must be redacted whatever its value, because a word in its name suggests personal data."""
    return key in _PERSONAL or any(word in _PERSONAL for word in key.lower().split("_"))


def _event_name(value: object) -> str:
    """Return a well-formed event name unchanged. Replace anything else, because free text could contain anything."""
    if isinstance(value, str) and len(value) <= 64 and _EVENT.fullmatch(value):
        return value
    return "event_without_a_proper_name"


def _clean(value: object, depth: int) -> Any:
    match value:
        case None | bool() | int() | float():
            return value
        case str():
            return _text(value)
        case bytes() | bytearray() | memoryview():
            return bytes(value[:4]).hex()
        case BaseException():
            return _error(value)
        case Mapping() if depth:
            return {
                _text(str(key)): REDACTED if is_personal(str(key)) else _clean(inner, depth - 1)
                for key, inner in list(value.items())[:ITEMS_MAX]
            }
        case list() | tuple() if depth:
            return [_clean(inner, depth - 1) for inner in value[:ITEMS_MAX]]
        case _:
            return f"[{type(value).__name__}]"  # a repr could reveal any of the object's fields


def _text(value: str) -> str:
    """Make text one short printable line. Long hexadecimal may be a secret, so cut it to eight digits."""
    shortened = _HEX_RUN.sub(lambda run: run[0][:8] + "…", value[: 4 * TEXT_MAX])
    printable = "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in shortened)
    return printable if len(printable) <= TEXT_MAX else printable[: TEXT_MAX - 1] + "…"


def _error(value: object) -> Any:
    """Describe an error by type and location. Include the message only for our own errors: others may quote input."""
    if value is True:
        value = sys.exc_info()[1]
    elif isinstance(value, tuple):
        value = value[1] if len(value) == 3 else None
    if not isinstance(value, BaseException):
        return None
    shown: dict[str, Any] = {"kind": type(value).__name__}
    if isinstance(value, P2PLedgerError):
        shown["reason"] = _text(str(value))
    frames = traceback.extract_tb(value.__traceback__)[-FRAMES_MAX:]
    if frames:
        shown["at"] = [f"{frame.filename.rpartition('p2pledger/')[2]}:{frame.lineno}:{frame.name}" for frame in frames]
    if isinstance(value, BaseExceptionGroup):
        shown["inner"] = [_error(inner) for inner in value.exceptions[:8]]
    return shown


def _unknown(value: object) -> str:
    return f"[{type(value).__name__}]"
