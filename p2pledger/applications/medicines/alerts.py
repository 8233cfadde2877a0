"""Find reports of suspect packages, and recalls, in a member's own blocks."""

from collections.abc import Iterator
from dataclasses import dataclass

from p2pledger.applications.medicines.client import Trader, holders, is_with_us
from p2pledger.chain.transaction import parse
from p2pledger.client.ledger import LedgerClient
from p2pledger.health.medicines.contracts import LotRecall, LotRecalled, UnitSuspect, UnitSuspected
from p2pledger.health.registry import decode_event, decode_operations
from p2pledger.node.storage.block_reader import BlockReader
from p2pledger.primitives.errors import InvalidInput

_DOUBTS = {
    "unknown": "a package that no maker has made",
    "gone": "a package that was dispensed or ended before",
    "elsewhere": "a package that somebody else holds",
}


@dataclass(frozen=True, slots=True)
class MedicineAlert:
    """An alert about a package or a lot."""

    time_ms: int
    what: str
    handle: bytes
    held: int
    """The number of affected packages that we hold or are about to receive."""


def alert_heights(reader: BlockReader, since_ms: int) -> Iterator[int]:
    """Yield the heights of the blocks that may contain a recall or a report of a suspect package.

    Blocks whose transaction batches were pruned are included.
    """
    for header in reader.headers(since_ms, 2**63):
        if any(batch is None or any(map(_raises_alert, batch.transactions)) for batch in reader.batches(header)):
            yield header.height


def _raises_alert(data: bytes) -> bool:
    try:
        return any(isinstance(one, UnitSuspect | LotRecall) for one in parse(data).operations_by(decode_operations))
    except InvalidInput:
        return False


async def alerts_at(ledger: LedgerClient, height: int, trader: Trader, now_ms: int) -> list[MedicineAlert]:
    """Return the alerts that were accepted in a block, as reported by our own node."""
    block, found = await ledger.block(height), []
    for event in (decode_event(data) for executed in block.receipts for data in executed.known):
        if isinstance(event, UnitSuspected):
            held = int(await is_with_us(ledger, event.unit, trader, now_ms))
            found.append(MedicineAlert(block.header.time_ms, _DOUBTS[event.found], event.unit, held))
        elif isinstance(event, LotRecalled):
            ours = {key.public for key in trader.keys(now_ms)}
            held = sum(one.units for one in await holders(ledger, event.lot) if one.owner in ours or one.to in ours)
            what = "a lot is recalled" if event.is_recalled else "a recall has ended"
            found.append(MedicineAlert(block.header.time_ms, what, event.lot, held))
    return found
