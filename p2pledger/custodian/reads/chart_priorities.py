"""Find the records that a summary loads first: alerts, the documents that it quotes, and each test's latest values.

A manifest has no clinical codes, so the records are decrypted once. What is remembered of each lives only in memory,
and counts only while the record is among those that the reader may see.
"""

import json
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from threading import Lock

from cachetools import LRUCache

from p2pledger.health.fhir.bundle_links import SERVED_TYPES
from p2pledger.health.fhir.clinical.alerts import ALERT_TYPES, alert_kind
from p2pledger.health.fhir.clinical.documents import DocumentFacts, document_facts, places_to_read
from p2pledger.health.fhir.clinical.elements import span_ms
from p2pledger.health.fhir.clinical.results import ResultFacts, contained_results, latest_places, result_facts
from p2pledger.health.fhir.file_contents import may_be_examined
from p2pledger.health.records.commitments import FHIR_JSON, RecordRef
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Rejected
from p2pledger.records.manifest import Manifest, ManifestEntry
from p2pledger.records.vault import Vault
from p2pledger.records.wire.summary_wire import ALERT, LATEST, RecordOrigin

_RESULT_CLASSES = ("laboratory", "observation", "vital-signs")
PRIORITY_CLASSES: Mapping[str, tuple[str, ...]] = {
    ALERT: ("other", "device", "procedure", "document", "social-history", *_RESULT_CLASSES),
    LATEST: _RESULT_CLASSES,
}
"""The classes in which each kind is looked for. Problems and medicines are loaded whole in any case."""
_REMEMBERED_MAX = 200_000
_AT_ONCE_MAX = 500
"""How many records are decrypted while a chart's allergies and medicines wait. That takes about a second."""
_RARE_TYPES = frozenset({"Flag", "Consent", "Device", "DeviceUseStatement"})


@dataclass(frozen=True, slots=True)
class _Facts:
    is_alert: bool
    results: tuple[ResultFacts, ...] = ()
    """An Observation's own, or those of the results that a report contains."""
    document: DocumentFacts | None = None


class ChartPriorities:
    """Selects the records that must not wait for "Load older entries". Its methods block, and raise StoreError."""

    def __init__(self, vault: Vault) -> None:
        self._vault = vault
        self._known = LRUCache[RecordRef, _Facts](_REMEMBERED_MAX)
        self._lock = Lock()

    def among(self, manifests: Sequence[Manifest], refs: Sequence[RecordRef]) -> dict[str, list[RecordRef]]:
        """Return the alerts and the latest results among these records. Hidden records must not be passed."""
        wanted, facts, results = set(refs), dict[RecordRef, _Facts](), list[tuple[RecordRef, ResultFacts]]()
        for manifest in manifests:
            for entry in filter(_is_candidate, manifest.entries):
                if (ref := manifest.ref(entry.index)) in wanted:
                    facts[ref] = self._facts(manifest, entry)
                    if entry.resource_class in (*_RESULT_CLASSES, "report"):
                        results += [(ref, one) for one in facts[ref].results]
        latest = dict.fromkeys(results[place][0] for place in latest_places([one for _, one in results]))
        quoted = places_to_read([one.document for one in facts.values()])
        alerts = [ref for place, (ref, one) in enumerate(facts.items()) if one.is_alert or place in quoted]
        return {ALERT: alerts, LATEST: [*latest]}

    def is_slow(self, manifests: Sequence[Manifest], refs: Sequence[RecordRef]) -> bool:
        """Return whether `among` would have to decrypt many records."""
        wanted = set(refs)
        entries = ((one, entry) for one in manifests for entry in filter(_is_candidate, one.entries))
        candidates = (one.ref(entry.index) for one, entry in entries if entry.media_type == FHIR_JSON)
        with self._lock:
            return sum(ref in wanted and ref not in self._known for ref in candidates) > _AT_ONCE_MAX

    def _facts(self, manifest: Manifest, entry: ManifestEntry) -> _Facts:
        if entry.media_type != FHIR_JSON:
            span = span_ms({"date": entry.clinical_date}, "date")
            return _Facts(is_alert=False, document=DocumentFacts(span[0] if span else -math.inf, is_summary=False))
        ref = manifest.ref(entry.index)
        with self._lock:
            if (known := self._known.get(ref)) is not None:
                return known
        try:
            resource = json.loads(self._vault.open_entry(manifest, entry))
        except Rejected:
            return _Facts(is_alert=True)  # It is damaged and could be anything. The reader then learns of the gap.
        observations = [resource] if entry.resource_type == "Observation" else contained_results(resource)
        results = tuple(  # The test's name is not needed, and must not outlive an erasure.
            replace(one, test=sha256(manifest.pid + one.test.encode())[:12].hex())
            for one in filter(None, map(result_facts, observations))
        )
        document = document_facts(resource) if entry.resource_class == "document" else None
        found = _Facts(alert_kind(resource) is not None, results, document)
        with self._lock:
            self._known[ref] = found
        return found


def of_rare_types(manifests: Sequence[Manifest], refs: Sequence[RecordRef]) -> list[RecordRef]:
    """Return those of these records whose type is mostly used for alerts, so that a chart has few of them."""
    rare = {one.ref(entry.index) for one in manifests for entry in one.entries if entry.resource_type in _RARE_TYPES}
    return [ref for ref in refs if ref in rare]


def origins_of(manifests: Sequence[Manifest], refs: Sequence[RecordRef]) -> tuple[RecordOrigin, ...]:
    """Return what the manifests know about the server, the name and the references of these records."""
    wanted, batches, found = set(refs), {one.batch_id for one in refs}, list[RecordOrigin]()
    for manifest in (one for one in manifests if one.batch_id in batches):
        sources, links = manifest.sources, manifest.links
        for entry in manifest.entries:
            if (ref := manifest.ref(entry.index)) in wanted:
                own = tuple(x for x in links.get(entry.index, {}).items() if x[1].partition("/")[0] in SERVED_TYPES)
                found.append(RecordOrigin(ref, sources.get(entry.index, ""), entry.as_served().resource_id, own))
    return tuple(found)


def _is_candidate(entry: ManifestEntry) -> bool:
    if entry.media_type != FHIR_JSON:
        return entry.resource_type == "DocumentReference" and may_be_examined(entry.media_type)
    may_be_alert = entry.resource_class in PRIORITY_CLASSES[ALERT] and entry.resource_type in ALERT_TYPES
    return may_be_alert or entry.resource_type in ("Composition", "DiagnosticReport")
