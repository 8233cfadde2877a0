"""Check that whatever a gateway answers during an outage reaches the patient's log (I19; docs/reference/access-log.md).

An access and its late reports have different ids, which share their last eight bytes.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from p2pledger.sim.checker.access_records import Decision
from p2pledger.sim.checker.violations import InvariantBroken

SHOWN_IN_OUTAGE = b"p2go"
CLOCKS_DIFFER_MS = 10_000
IDS_MAX = 2
"""An access that was answered just as an outage began may be logged as it was signed, and as a late report."""


@dataclass(slots=True)
class Asked:
    """A request that a gateway was given, and what became of it."""

    access_id: bytes
    pid: bytes
    is_foreseen: bool
    """Whether the gateway expected the chain to allow it. Otherwise it shows nothing without the chain."""
    asked_ms: int
    shown_ms: int | None = None
    """When its records left the gateway, if they did."""
    must_be_logged: bool = False
    """Whether the gateway has refused it and journalled the refusal."""


def check_logged(accesses: Sequence[Asked], decisions: Sequence[Decision], contradicted: Collection[bytes]) -> None:
    """Check the logs once the journals are empty. `contradicted` has the ids that wait for the privacy officer."""
    reviewed = {access_id[8:] for access_id in contradicted}
    for access in accesses:
        stem = access.access_id[8:]
        lines = [line for line in decisions if line.access_id[8:] == stem and line.pid == access.pid]
        if problem := _problem(access, lines, is_reviewed=stem in reviewed):
            raise InvariantBroken(f"I19: access {access.access_id.hex()} {problem}")


def _problem(access: Asked, lines: Sequence[Decision], *, is_reviewed: bool) -> str:
    marked = [line.access_id for line in lines if line.access_id.startswith(SHOWN_IN_OUTAGE)]
    is_allowed = any(line.code == 0 for line in lines)
    if len({line.access_id for line in lines}) > IDS_MAX:
        return f"is in the log under {len(lines)} ids"
    if not access.is_foreseen and (marked or is_reviewed):
        return "showed nothing without the chain, but is reported as shown during an outage"
    if access.shown_ms is None:
        return "was refused, but the refusal never reached the log" if access.must_be_logged and not lines else ""
    if not marked and not is_allowed:
        return f"showed records, but the log {'says only that it was denied' if lines else 'does not have it'}"
    for logged_ms in (int.from_bytes(access_id[4:8], "big") * 1000 for access_id in marked):
        if not access.asked_ms - CLOCKS_DIFFER_MS <= logged_ms <= access.shown_ms + CLOCKS_DIFFER_MS:
            return f"showed records at {access.shown_ms}, but the log says {logged_ms}"
    if not is_allowed and not is_reviewed:
        return "showed records that the chain then denied, but does not wait for the privacy officer"
    return ""
