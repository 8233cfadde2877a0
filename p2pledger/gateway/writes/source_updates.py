"""Keep an update in overlay mode from lifting a protection that its writer knows nothing of.

That is every update of a declared source, and any other that names no version. A transfer is noted whoever writes it.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from p2pledger.client.times import instant
from p2pledger.gateway.errors import NO_UPSTREAM
from p2pledger.gateway.labels.lookup import Labeller, LabelLookup
from p2pledger.gateway.writes.stored import MALFORMED
from p2pledger.gateway.writes.unfiltered import UnfilteredRecords
from p2pledger.health.fhir.editing import editable, edited
from p2pledger.health.fhir.inheritance import VISITS, links
from p2pledger.health.fhir.kept_inheritance import (
    dropped_parts,
    drops_links,
    keep_heirs,
    keep_part,
    with_all_passed_labels,
)
from p2pledger.health.fhir.kept_marks import may_seem_later, transfer_mark, transfers_of
from p2pledger.health.fhir.kept_protection import keep_labels, keep_sensitivity, keep_values, keep_visit
from p2pledger.health.fhir.sensitivity import UNRESOLVED, Label
from p2pledger.health.fhir.spans import ExtractedResource, Resource
from p2pledger.primitives.errors import InvalidInput
from p2pledger.service.http.errors import RequestError

_NOT_LOOKED_UP = "the labels of a record that is to be updated could not be looked up"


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
        if UNRESOLVED in had and not own:  # The server's index lags, and an ordinary record must keep no link.
            raise RequestError(NO_UPSTREAM, _NOT_LOOKED_UP)
        try:
            keep_heirs(stored, new)
            for part in (one for one in dropped_parts(stored, new) if not one.is_transfer):
                if lost := had & await self._labels_of_part(part.dropped):
                    lost -= await self._labels_of_part(part.remaining)
                keep_part(stored, new, part, lost)
            keep_sensitivity(stored, new, own - await self._own_labels(edited(new)))
        except InvalidInput as error:
            raise RequestError(MALFORMED) from error
        return _as_changed(sent, new)

    async def with_transfer(self, sent: ExtractedResource) -> ExtractedResource:
        """Note that a visit leaves a sensitive service or ward, so that its earlier records keep the label."""
        if sent.resource_type not in VISITS:
            return await self._before_transfer(sent)
        new, lost = editable(sent), set[Label]()
        for part in (one for one in dropped_parts(editable(self.earlier), new) if one.is_transfer):
            lost |= await self._labels_of_place(edited({**part.dropped}))
        if not lost or not (lost := lost - await self._labels_of_place(sent)):
            return sent
        keep_values(new, "extension", [transfer_mark(lost, instant(self.upstream.query.now_ms))])
        return edited(new)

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

    async def _before_transfer(self, sent: ExtractedResource) -> ExtractedResource:
        """Label a record that only its dates tie to a former ward, if the update could make it look later."""
        names_visit = any(one.kind in (None, *VISITS) for one in links(self.earlier))
        if not (names_visit and may_seem_later(self.earlier.resource, sent.resource)):
            return sent
        lookup, new = await self._lookup(self.earlier), editable(sent)
        kept = _known(lookup, [*await lookup.of_former_place()])
        try:
            keep_sensitivity(self.earlier.resource, new, kept)
        except InvalidInput as error:
            raise RequestError(MALFORMED) from error
        return _as_changed(sent, new)

    async def _passed_labels(self) -> set[str]:
        former = (one.labels for one in transfers_of(self.earlier.resource))
        return (await self._all_labels(with_all_passed_labels(editable(self.earlier)))).union(*former)

    async def _labels_of_place(self, visit: ExtractedResource) -> set[Label]:
        lookup = await self._lookup(visit)
        labels = await lookup.of_place()
        if lookup.has_failed:
            raise RequestError(NO_UPSTREAM, _NOT_LOOKED_UP)
        return labels

    async def _labels_of_part(self, part: Resource | None) -> set[str]:
        labels = set() if part is None else await self._all_labels(edited({**part}))
        if UNRESOLVED in labels:  # The server's index lags, and a doubt must not become a lasting label.
            raise RequestError(NO_UPSTREAM, _NOT_LOOKED_UP)
        return labels

    async def _own_labels(self, item: ExtractedResource) -> set[str]:
        lookup = await self._labeller.begin(self.patient, [item], "")
        return _known(lookup, lookup.own[0])

    async def _all_labels(self, item: ExtractedResource) -> set[str]:
        lookup = await self._lookup(item)
        return _known(lookup, (await lookup.complete([0]))[0])

    async def _lookup(self, item: ExtractedResource) -> LabelLookup:
        merged = (await self.upstream.charts(self.patient))[1:] if links(item) or "id" in item.resource else ()
        return await self._labeller.begin(self.patient, [item], "", merged=merged)


def _known(lookup: LabelLookup, labels: Sequence[str]) -> set[str]:
    if lookup.has_failed:
        raise RequestError(NO_UPSTREAM, _NOT_LOOKED_UP)
    return {*labels} - {"N"}


def _as_changed(sent: ExtractedResource, new: dict[str, Any]) -> ExtractedResource:
    return sent if new == editable(sent) else edited(new)
