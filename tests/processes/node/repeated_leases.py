"""Packed logs that repeat one real lease with other ids, readers and times. That is much cheaper than executing."""

from collections.abc import Sequence
from dataclasses import dataclass
from random import Random

from msgspec.structs import replace

from p2pledger.engine.lines.store import LineStore, Rows
from p2pledger.health import state_keys
from p2pledger.health.access import leases, log
from p2pledger.health.access.log_format import PatientLogs
from p2pledger.primitives.codec import encode
from p2pledger.primitives.limits import LOG_CHUNK_LINES


@dataclass(frozen=True)
class RepeatedLeases:
    opening: log.LogLine
    close: log.LogLine
    readers: Sequence[tuple[bytes, bytes]]
    """The account key and the id of each physician."""
    period_ms: tuple[int, int]

    def logs(self, counts: Sequence[tuple[bytes, int]]) -> tuple[dict[bytes, bytes], Rows]:
        """Return the heads and the line store's rows of new logs, given the number of leases of each pid."""
        heads, store = {}, LineStore(PatientLogs(), {})
        for pid, count in counts:
            lines, head = self._log(pid, count)
            heads[state_keys.log_head(pid)] = encode(head)
            for first in range(0, len(lines), LOG_CHUNK_LINES):
                store.put_chunk(state_keys.log_lines(pid), first + 1, lines[first : first + LOG_CHUNK_LINES])
        return heads, store.changes

    def _log(self, pid: bytes, count: int) -> tuple[list[bytes], log.LogHead]:
        chance, lines, previous = Random(pid), [], log.EMPTY.hash
        consent, compartment = chance.randbytes(16), chance.randbytes(16)
        for time_ms in sorted(chance.randrange(*self.period_ms) for _ in range(count)):
            (reader, actor), lease = chance.choice(self.readers), leases.LEASE + chance.randbytes(12)
            both = {"pid": pid, "time_ms": time_ms, "reader": reader, "actor": actor, "consent_id": consent}
            for template, own in (
                (self.opening, {"access_id": lease, "compartments": (compartment,)}),
                (self.close, {"access_id": leases.close_id(lease), "scope_commit": chance.randbytes(32)}),
            ):
                place = {"sequence": len(lines) + 1, "previous": previous, "transaction": chance.randbytes(32)}
                line = replace(template, n_records=chance.randint(1, 50), **both, **own, **place)
                lines.append(encode(line))
                previous = log.line_hash(line)
        return lines, log.LogHead(len(lines), previous)
