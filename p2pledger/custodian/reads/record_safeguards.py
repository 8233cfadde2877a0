"""Apply the rules that depend on a record's type or links, which its leaf does not state, so the chain cannot.

Both a vault's listings and the records that it hands out pass through here, so the rules hold at every way in.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import partial

import trio
from msgspec import structs

from p2pledger.custodian.reads.chart_wholes import ChartWholes
from p2pledger.custodian.reads.reader_judge import ReaderJudge
from p2pledger.custodian.reads.related_classes import Related, RelatedClasses
from p2pledger.custodian.reads.whole_marks import Wholes, joined
from p2pledger.health.consent.contracts import AccessRequest, ConsentGrant, PolicyException
from p2pledger.health.consent.older_form import with_exclusions
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.records.commitments import RecordRef
from p2pledger.records.manifest import ManifestEntry
from p2pledger.records.vault import Vault
from p2pledger.records.wholes import Whole, denied_classes, restricts_by_origin
from p2pledger.wallet.keyring import Custodian


@dataclass(frozen=True, slots=True)
class RecordSafeguards:
    """The safeguards for one reader, patient and purpose. None applies to the patient, a proxy or an emergency."""

    pid: bytes
    classes: RelatedClasses | None = None
    """None if no consent is limited by class or compartment."""
    wholes: Wholes = field(default_factory=dict)
    tied: frozenset[RecordRef] = frozenset()
    """The records that belong to what a former duplicate hides. We cannot know whose they are, so they are in doubt."""
    follows_links: bool = False
    """Whether `wholes` and `tied` had to be worked out from the chart. They cover only the batches in our own store."""

    @staticmethod
    async def of(
        judge: ReaderJudge, purpose: Purpose, custodian: Custodian | None, vault: Vault, links: ChartWholes
    ) -> "RecordSafeguards":
        """Return the safeguards. A failover replica has no `custodian`."""
        pid = judge.held.pid
        if judge.who.reader is None or purpose == "BTG":
            return RecordSafeguards(pid)
        consents = with_exclusions(judge.held)
        terms = [one.terms for one in consents if one.revoked is None]
        scopes: list[ConsentGrant | PolicyException] = [*terms, *(part for one in terms for part in one.exceptions)]
        is_limited = any(one.classes is not None or one.compartments is not None for one in scopes)
        if not is_limited:
            classes = None
        elif custodian is None:
            classes = await trio.to_thread.run_sync(RelatedClasses.at_replica, vault, pid, scopes)
        else:
            classes = RelatedClasses.at_custodian(custodian, pid)
        has_wholes = restricts_by_origin(consents)
        excluded, separated = Whole.excluded_by(consents), judge.hidden_by_separated(purpose)
        lacks_links = bool(excluded or separated) and await links.lacks_links(judge.ledger, pid)
        find = partial(links.under, pid, consents, classes, lacks_links=lacks_links)
        wholes = await trio.to_thread.run_sync(find) if has_wholes else {}
        binding = [*consents, *(one for _, other in judge.held.merged for one in with_exclusions(other))]
        if restricts_by_origin(binding):
            wholes = joined(wholes, await trio.to_thread.run_sync(links.of_copies, pid, binding))
        tied = frozenset[RecordRef]()
        for other, hidden in separated.items():
            either_lacks = lacks_links or await links.lacks_links(judge.ledger, other)
            across = partial(links.across, pid, other, hidden, custodian, lacks_links=either_lacks)
            tied = tied.union(await trio.to_thread.run_sync(across))
        follows_links = bool(separated or (has_wholes and (excluded or denied_classes(consents))))
        return RecordSafeguards(pid, classes, wholes, tied, follows_links)

    @property
    def apply(self) -> bool:
        """Whether any safeguard applies."""
        return self.classes is not None or bool(self.wholes or self.tied)

    def related(self, entry: ManifestEntry) -> Related:
        """Return the handles that the consents must allow beside a record's own."""
        return Related() if self.classes is None else self.classes.of(entry)


def in_compartments(request: AccessRequest, related: Iterable[Related]) -> AccessRequest:
    """Return a request as restrictions must see it.

    A permission need not cover the related compartments, because it can only list those that the chart has.
    """
    further = (handle for one in related for handle in one.compartments)
    return structs.replace(request, compartments=tuple(dict.fromkeys((*request.compartments, *further))))
