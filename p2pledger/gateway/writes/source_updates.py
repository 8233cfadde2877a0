"""Keep an update in overlay mode from lifting a protection that its writer knows nothing of.

That is every update of a declared source, and any other that names no version.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import structlog

from p2pledger.gateway.errors import NO_UPSTREAM
from p2pledger.gateway.labels.lookup import UNRESOLVED, Labeller, LabelLookup
from p2pledger.gateway.writes.stored import MALFORMED
from p2pledger.gateway.writes.unfiltered import UnfilteredRecords
from p2pledger.health.fhir.editing import editable, edited
from p2pledger.health.fhir.kept_inheritance import (
    dropped_parts,
    drops_links,
    keep_heirs,
    keep_part,
    with_all_passed_labels,
)
from p2pledger.health.fhir.kept_protection import keep_labels, keep_sensitivity, keep_visit
from p2pledger.health.fhir.spans import ExtractedResource, Resource
from p2pledger.primitives.errors import InvalidInput
from p2pledger.service.http.errors import RequestError

_NOT_LOOKED_UP = "the labels of a record that is to be updated could not be looked up"
_log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class ProtectedUpdate:
    """The update of one stored record. Each method returns the record to store, and raises RequestError."""

    upstream: UnfilteredRecords
    patient: str
    earlier: ExtractedResource

    async def from_source(self, sent: ExtractedResource) -> ExtractedResource:
        """Keep what `with_sensitivity` does, and the labels and the visit of any record."""
        stored, new = editable(self.earlier), editable(sent)
        try:
            keep_labels(stored, new)
        except InvalidInput as error:
            raise RequestError(MALFORMED) from error
        keep_visit(stored, new)
        return await self.with_sensitivity(_as_changed(sent, new))

    async def with_sensitivity(self, sent: ExtractedResource) -> ExtractedResource:
        """Keep a sensitive record, and all that inherits from it, as sensitive as they are."""
        stored, new = editable(self.earlier), editable(sent)
        own = await self._own_labels(self.earlier)
        if not (own or drops_links(self.earlier, sent)) or not (had := await self._passed_labels()):
            return sent
        try:
            keep_heirs(stored, new)
            for part in dropped_parts(stored, new):
                if lost := had & await self._labels_of_part(part.dropped):
                    lost -= await self._labels_of_part(part.remaining)
                keep_part(stored, new, part, lost)
                if lost and part.is_transfer:
                    _log.warning("sensitive_visit_moved")
            keep_sensitivity(stored, new, own - await self._own_labels(edited(new)))
        except InvalidInput as error:
            raise RequestError(MALFORMED) from error
        return _as_changed(sent, new)

    async def with_heirs(self, sent: ExtractedResource) -> ExtractedResource:
        """Keep the links by which a stay passes on a diagnosis that its writer was not shown."""
        stored, new = editable(self.earlier), editable(sent)
        keep_visit(stored, new)
        keep_heirs(stored, new)
        changed = _as_changed(sent, new)
        return changed if changed is not sent and await self._passed_labels() else sent

    @property
    def _labeller(self) -> Labeller:
        return self.upstream.records.authoriser.labeller

    async def _passed_labels(self) -> set[str]:
        return await self._all_labels(with_all_passed_labels(editable(self.earlier)))

    async def _labels_of_part(self, part: Resource | None) -> set[str]:
        labels = set() if part is None else await self._all_labels(edited({**part}))
        if UNRESOLVED in labels:  # The server's index lags, and a doubt must not become a lasting label.
            raise RequestError(NO_UPSTREAM, _NOT_LOOKED_UP)
        return labels

    async def _own_labels(self, item: ExtractedResource) -> set[str]:
        lookup = await self._labeller.begin(self.patient, [item], "")
        return _known(lookup, lookup.own[0])

    async def _all_labels(self, item: ExtractedResource) -> set[str]:
        merged = (await self.upstream.charts(self.patient))[1:]
        lookup = await self._labeller.begin(self.patient, [item], "", merged=merged)
        return _known(lookup, (await lookup.complete([0]))[0])


def _known(lookup: LabelLookup, labels: Sequence[str]) -> set[str]:
    if lookup.has_failed:
        raise RequestError(NO_UPSTREAM, _NOT_LOOKED_UP)
    return {*labels} - {"N"}


def _as_changed(sent: ExtractedResource, new: dict[str, Any]) -> ExtractedResource:
    return sent if new == editable(sent) else edited(new)
