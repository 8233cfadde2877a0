"""What a record is sensitive by that does not stand in it: the rest of its chart.

A bill says little, and the condition that it refers to says all. So a chart's sensitive records are known before any of
them is judged; only their types, ids and labels are kept, and not for long. While somebody goes on reading, they
are looked up again before that time is over, and nobody waits.
"""

from collections import OrderedDict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from hashlib import sha256
from typing import TypeAlias

import structlog
import trio

from p2pledger.custodian.ingest.labelling import Judges
from p2pledger.fhir.sensitivity import Label, marks, plain
from p2pledger.fhir.spans import Extracted
from p2pledger.gateway.http.limits import apart
from p2pledger.gateway.r4 import OVERLAY
from p2pledger.gateway.upstream import Upstream

_log = structlog.get_logger()
KEPT_S = 60.0
_PAUSE_S = 0.2
"""Before each type of a chart that is looked up again: all at once would hold up the answers under way."""
_HELD_BYTES_MAX = 4 * 1024 * 1024
_CHARTS_MAX = 1_024
Sensitive: TypeAlias = Mapping[tuple[str, str], tuple[Label, ...]]
"""Labels by type and id; ordinary records are not in it."""


@dataclass(slots=True)
class _Known:
    lock: trio.Lock = field(default_factory=trio.Lock)
    until_s: float = float("-inf")
    labels: Sensitive = field(default_factory=dict)
    digest: bytes = b""
    """Of the records that have these labels."""
    is_renewed: bool = False
    """Just now, for whoever comes later."""


class ChartContext:
    """Of the patients whose charts are being read."""

    def __init__(
        self,
        upstream: Upstream,
        judges: Judges,
        nursery: trio.Nursery,
        now_s: Callable[[], float] = trio.current_time,
    ) -> None:
        self._upstream, self._judges, self._nursery, self._now_s = upstream, judges, nursery, now_s
        self._charts: OrderedDict[str, _Known] = OrderedDict()
        self._held_bytes = 0

    def kept(self, patient: str) -> Sensitive | None:
        """The same, if it is known already."""
        known = self._charts.get(patient)
        return known.labels if known is not None and known.until_s > self._now_s() else None

    async def of(self, patient: str) -> Sensitive:
        """A patient's sensitive records. Raises Ended."""
        known = self._charts.setdefault(patient, _Known())
        self._charts.move_to_end(patient)
        if len(self._charts) > _CHARTS_MAX:
            self._charts.popitem(last=False)
        async with known.lock:  # whoever asks meanwhile waits for the same answer
            if known.until_s <= self._now_s():
                began_s = self._now_s()
                await self._learn(known, await self._upstream.chart(OVERLAY.chart_types, patient), began_s)
        if known.until_s - self._now_s() < KEPT_S / 2 and not known.is_renewed:
            known.is_renewed = True
            self._nursery.start_soon(self._renew, patient, known)
        return known.labels

    async def _renew(self, patient: str, known: _Known) -> None:
        try:
            with apart():
                began_s = self._now_s()
                await self._learn(known, await self._slowly(patient), began_s)
        except Exception as error:  # whoever needs it when it is over hears why
            _log.warning("chart_not_renewed", reason=type(error).__name__)
        finally:
            known.is_renewed = False

    async def _slowly(self, patient: str) -> list[Extracted]:
        """Type by type; without pauses while such charts take much of the room that requests need."""
        items, held = list[Extracted](), 0
        try:
            for kind in OVERLAY.chart_types:
                if self._held_bytes < _HELD_BYTES_MAX:
                    await trio.sleep(_PAUSE_S)
                more = await self._upstream.chart((kind,), patient)
                size = sum(len(item.data) for item in more)
                items += more
                held += size
                self._held_bytes += size
        finally:
            self._held_bytes -= held
        return items

    async def _learn(self, known: _Known, items: Sequence[Extracted], began_s: float) -> None:
        """Tables say the same of the same records; the house's program may not."""
        digest = await trio.to_thread.run_sync(_digest, items)
        labels = known.labels
        if digest != known.digest or self._judges.program is not None:
            labels = await trio.to_thread.run_sync(self._labels, items)
        if began_s + KEPT_S >= known.until_s:  # or a later look has overtaken this one
            known.labels, known.digest, known.until_s = labels, digest, began_s + KEPT_S

    def _labels(self, items: Sequence[Extracted]) -> Sensitive:
        judged = self._judges.label(items)
        return {
            (item.resource_type, str(item.resource.get("id"))): plain(labels)
            for item, labels in zip(items, judged.labels, strict=True)
            if tuple(labels) != ("N",)
        }


def _digest(items: Sequence[Extracted]) -> bytes:
    """Of all that labels depend on: the records, their addresses, and the marks of the Bundles around them."""
    found = sha256()
    for item in items:
        around = sorted(map(repr, marks({"meta": item.around.get("meta")})))
        found.update(repr((item.full_url, around, len(item.data))).encode())
        found.update(item.data)
    return found.digest()
