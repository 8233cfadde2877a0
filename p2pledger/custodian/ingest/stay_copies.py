"""Give each stay that only its diagnoses make sensitive a reduced copy, which its ward can read (`fhir.reduced_stays`).

A copy is a record of its own, made from one version of the stay, and is listed only while that version is. So an
interruption can hide a stay, but cannot list an outdated one. The next write to the chart finishes the work.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from typing import Any

import msgspec
import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.ingest.chart_labels import ChartLabeller, ChartStays
from p2pledger.custodian.ingest.commit import commit_missing, keep_and_commit
from p2pledger.custodian.ingest.heirs import capsules_for, not_erased
from p2pledger.custodian.ingest.kept_labels import may_be_labelled_bundle
from p2pledger.custodian.ingest.merged_charts import for_merged_chart
from p2pledger.custodian.ingest.relabelling import Relabelled
from p2pledger.custodian.ingest.resealing import reseal_records
from p2pledger.custodian.ingest.seal import IngestContext
from p2pledger.health import state_keys
from p2pledger.health.fhir.editing import editable, edited
from p2pledger.health.fhir.inheritance import RecordLinks
from p2pledger.health.fhir.reduced_stays import reduced
from p2pledger.health.fhir.resources import local_id, objects_in
from p2pledger.health.fhir.sensitivity import by_reason, covers
from p2pledger.health.records.commitments import FHIR_JSON, commit
from p2pledger.primitives.errors import Rejected
from p2pledger.records.manifest import Manifest, ManifestEntry
from p2pledger.records.objects.replicas import Replicas
from p2pledger.records.version_history import Lineage, last_versions
from p2pledger.wallet.keyring import Patient

_LABEL_SOURCES = ("location", "partOf", "episodeOfCare", "diagnosis", "reasonReference", "basedOn", "appointment")


@dataclass(frozen=True, slots=True)
class StayCopies:
    """Keeps the reduced copies in one vault up to date."""

    labeller: ChartLabeller
    replicas: Replicas | None = None

    async def renew(self, ledger: LedgerClient, origin: IngestContext, patient: Patient) -> list[Manifest]:
        """Commit the copies that a locked chart and its merged ones lack, and return their batches.

        Raises as `keep_and_commit` does.
        """
        made = await self._renew_chart(ledger, origin, patient)
        for pid in self.labeller.merged.get(patient.pid, ()):
            made += await self._renew_chart(ledger, *await for_merged_chart(ledger, origin, pid))
        return made

    async def _renew_chart(self, ledger: LedgerClient, origin: IngestContext, patient: Patient) -> list[Manifest]:
        vault, made = self.labeller.vault, list[Manifest]()
        chart = await trio.to_thread.run_sync(lambda: [*vault.chart(patient.pid)])
        wanted = await not_erased(ledger, await trio.to_thread.run_sync(self.wanted, chart))
        lineage = Lineage(chart)
        needed = {one.batch_id for one in (*lineage.originals, *(x.ref for x in wanted)) if lineage.later(one) is None}
        interrupted = [one for one in sorted(needed) if await ledger.current(state_keys.batch(one)) is None]
        await commit_missing(ledger, vault, interrupted, self.replicas)
        if not wanted or (capsules := await capsules_for(ledger, origin, wanted)) is None:
            return made
        batches = reseal_records(vault, wanted, replace(origin, capsules=capsules), patient, also_less=True)
        while (prepared := await trio.to_thread.run_sync(next, batches, None)) is not None:
            await keep_and_commit(ledger, vault, prepared, replicas=self.replicas)
            made.append(prepared.manifest)
        return made

    def wanted(self, chart: Sequence[Manifest]) -> list[Relabelled]:
        """Return the stays whose copy is missing or outdated, each with its new copy. Blocks.

        The chain cannot withdraw a record, so a copy that is no longer wanted is superseded by the whole stay.
        """
        lineage, batches = Lineage(chart), {one.batch_id: one for one in chart}
        copies = {lineage.first(stay): copy for copy, stay in lineage.originals.items() if lineage.later(copy) is None}
        visits = (
            Relabelled(one, entry, entry.labels, earlier_copy=copies.get(lineage.first(one.ref(entry.index))))
            for one, entry in last_versions(chart)
            if (entry.resource_type, entry.media_type) == ("Encounter", FHIR_JSON) and entry.capsule
        )
        candidates = [x for x in visits if x.earlier_copy or (self.labeller.judges.is_narrow and x.labels != ("N",))]
        if not candidates:
            return []
        stays, withheld, found = self.labeller.stays(chart[0].pid), self.labeller.vault.withheld(), list[Relabelled]()
        labelled = {one.batch_id for one in chart if may_be_labelled_bundle(one)}
        ids = {entry.resource_id for one in chart for entry in one.entries}
        for one in (x for x in candidates if str(x.ref) not in withheld):
            try:
                data = shown = self.labeller.vault.open_entry(one.batch, one.entry)
                if one.ref in stays.unexplained and (made := lineage.copies([one.ref])):
                    # Only its copies still tell which parts were sensitive. The smallest has none of them.
                    shown = min(map(self.labeller.vault.open_record, made), key=len)
            except Rejected:  # It is lost or damaged, which `vault audit` reports.
                continue
            is_reducible = one.ref in stays.least and labelled.isdisjoint(x.batch_id for x in lineage.all_of(one.ref))
            copy = self._reduced(one, shown, stays) if is_reducible and not _has_lost_link(one, data, ids) else None
            if (earlier := one.earlier_copy) is None:
                found += [copy] if copy else []
            elif not _is_stored(
                copy := copy or replace(one, reduced=data), batches[earlier.batch_id].entry(earlier.index)
            ):
                found.append(copy)
        return found

    def _reduced(self, stay: Relabelled, data: bytes, stays: ChartStays) -> Relabelled | None:
        """Return a stay's reduced copy, or None if that would be no less sensitive."""
        allowed = stays.least[stay.ref]
        if covers(by_reason(allowed), stay.labels):
            return None
        links = stay.batch.links.get(stay.entry.index, {})

        def is_telling(resource: dict[str, Any]) -> bool:
            part = edited(resource)
            linked = (one.partition("/")[::2] for urn, one in links.items() if f'"{urn}"'.encode() in part.data)
            named = (stays.labels[at] for at in stays.graph.reasons([*RecordLinks.of(part).references, *linked]))
            return not self.labeller.judges.own_labels(part, None)[0].union(*named) <= allowed

        rest = reduced(editable(data), lambda name, value: is_telling({"resourceType": "Encounter", name: [value]}))
        return None if is_telling(rest) else replace(stay, labels=by_reason(allowed), reduced=msgspec.json.encode(rest))


def _has_lost_link(stay: Relabelled, data: bytes, ids: Collection[str | None]) -> bool:
    """Return whether only its Bundle knew a stay's ward or diagnosis, as in batches up to release 0.4.0."""
    values = [*map(editable(data).get, _LABEL_SOURCES)]
    addresses = {str(one.get("reference")) for one, _ in objects_in(values)}
    unknown = {one for one in addresses if one.startswith("urn:") and local_id(one) not in ids}
    return bool(unknown and unknown - stay.batch.links.get(stay.entry.index, {}).keys())


def _is_stored(copy: Relabelled, entry: ManifestEntry) -> bool:
    has_content = commit(entry.salt, FHIR_JSON, copy.reduced or b"") == entry.commitment
    return has_content and (entry.original, entry.labels) == (copy.ref, copy.labels)
