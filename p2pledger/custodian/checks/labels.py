"""Tell `doctor` how well a home's label tables fit its vault. A gateway checks its upstream server itself."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from math import ceil

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.checks.checkup import Checkup
from p2pledger.custodian.daemon import committed_roots, own_store, own_vault
from p2pledger.custodian.ingest.chart_labels import ChartLabeller, Stored
from p2pledger.custodian.ingest.label_files import LabelFiles
from p2pledger.custodian.ingest.label_findings import inheritance_costs, label_findings
from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.custodian.ingest.unclassified import CodeSurvey
from p2pledger.custodian.service.database import custodian_of, open_tables
from p2pledger.health.fhir.sensitivity import by_reason, covers
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.home.home import Home
from p2pledger.primitives.errors import InvalidInput, Rejected, StoreError
from p2pledger.records.manifest import Manifest
from p2pledger.records.vault import Vault

_BATCHES, _RECORDS = 40, 300
"""The size of the sample. In a bucket, each batch and each record costs a request."""


async def check_labels(home: Home, _ledger: LedgerClient | None, _now_ms: int) -> Checkup:
    """Check the home's label tables, and try them on a sample of its vault."""
    return await trio.to_thread.run_sync(_check, home, abandon_on_cancel=True)


def _check(home: Home) -> Checkup:
    health = Checkup(home.card.name)
    try:
        policy = _policy_in_force(home)
        survey = CodeSurvey(policy.tables, policy.ask)
        sample = [*_sample(home, policy)]
        survey.add([item for _, item in sample])
        if sample and _lacks_label(home, policy, sample):
            health.fail(
                "its vault has records without a label that its tables give them now, so those are not protected",
                "run 'p2pledger record relabel --renew'",
            )
    except InvalidInput as error:
        health.fail(f"its label tables cannot be used: {error}", "correct that file")
    except StoreError as error:  # The checks of the stores fail, and say what to do.
        health.note(f"its labels were not checked: {error}", "run 'p2pledger doctor' again after the repair")
    else:
        for one in label_findings(policy, survey, home.layout.labels):
            health.fail(one.reason, one.remedy)
        for one in inheritance_costs(policy, home.layout.labels) if survey.clinical else ():
            health.note(one.reason, one.remedy)
    return health


def _policy_in_force(home: Home) -> LabellingPolicy:
    if not home.config.store.url or home.organisation_keys is None:
        return LabellingPolicy.of_folder(home.layout.labels)
    tables = open_tables(home, custodian_of(home))
    return LabelFiles(home.layout.labels, tables, tables.local).policy()


def _sample(home: Home, policy: LabellingPolicy) -> Iterator[tuple[Stored, ExtractedResource]]:
    """Yield evenly spaced records of some batches. Batch ids are hashes, so the first ones are a random choice."""
    if home.organisation_keys is None or not (batches := committed_roots(home, _BATCHES)):
        return
    vault, manifests = Vault(own_store(home), home.office().box), list[Manifest]()
    for batch_id in batches:
        with suppress(Rejected):  # It was erased, or is damaged, which `record_checks` and `vault audit` report.
            manifests.append(vault.manifest(batch_id))
    stored = [(manifest, entry) for manifest in manifests for entry in manifest.entries]
    labeller = ChartLabeller(vault, policy)
    for index, one in enumerate(stored[:: ceil(len(stored) / _RECORDS) or 1]):
        yield one, labeller.stored_item(index, one, set())


def _lacks_label(home: Home, policy: LabellingPolicy, sample: Sequence[tuple[Stored, ExtractedResource]]) -> bool:
    """Return whether readers can get a record whose own codes would make it more sensitive today."""
    outdated = defaultdict[bytes, set[str]](set)
    for ((manifest, entry), _), facts in zip(sample, policy.facts([item for _, item in sample]), strict=True):
        if not covers(entry.labels, by_reason(facts.own)):
            outdated[manifest.pid].add(str(manifest.ref(entry.index)))
    if not outdated:
        return False
    vault = own_vault(home, custodian_of(home))
    replaced = (str(ref) for pid in outdated for one in vault.chart(pid) for ref in one.superseded)
    return bool(set[str]().union(*outdated.values()).difference(replaced, vault.withheld()))
