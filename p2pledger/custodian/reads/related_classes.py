"""Find the handles of the classes that a record is related to, as an invoice is to billing.

Only the custodian's secret derives a handle. A failover replica takes them from the chart's manifests instead, which
have those of every class in the chart.
"""

from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from p2pledger.custodian.ingest.seal import compartment_name
from p2pledger.health.consent.contracts import ConsentGrant, PolicyException
from p2pledger.health.fhir.compartments import RELATED_CLASSES, RESULT_CLASSES
from p2pledger.records.manifest import ManifestEntry
from p2pledger.records.vault import Vault
from p2pledger.records.wholes import Whole, class_among
from p2pledger.wallet.keyring import Custodian

_UNNAMED = bytes(16)
"""Stands for a class that no consent names."""


class Related(NamedTuple):
    """The handles of the classes whose information a record of the class `other` can contain."""

    classes: tuple[bytes, ...] = ()
    compartments: tuple[bytes, ...] = ()


@dataclass(frozen=True, slots=True)
class RelatedClasses:
    """The handles of one patient."""

    handle: Callable[[str, str], bytes | None]
    unidentified: Sequence[bytes] = ()
    """The classes that her consents name and the chart lacks. A class without a known handle may be any of these."""

    @staticmethod
    def at_custodian(custodian: Custodian, pid: bytes) -> "RelatedClasses":
        """Derive the handles."""
        return RelatedClasses(partial(custodian.handle, pid))

    @staticmethod
    def at_replica(vault: Vault, pid: bytes, scopes: Iterable[ConsentGrant | PolicyException]) -> "RelatedClasses":
        """Collect the handles from the chart. Blocks, and raises as `Vault.chart` does."""
        known: dict[tuple[str, str], bytes] = {
            (x.kind, x.name): x.handle for one in vault.chart(pid) for x in one.handles
        }
        named = {handle for one in scopes for handle in one.classes or ()}
        return RelatedClasses(lambda kind, name: known.get((kind, name)), sorted(named.difference(known.values())))

    def of(self, entry: ManifestEntry) -> Related:
        """Return the handles that the consents must allow beside a record's own."""
        if not (names := RELATED_CLASSES.get(entry.resource_type)):
            return Related()
        classes = [self.handle("class", one) for one in names]
        possible = (_UNNAMED, *self.unidentified) if None in classes else ()
        compartments = (one for name in names for one in self._compartments(name, entry.labels))
        return Related((*filter(None, classes), *possible), tuple(compartments))

    def denied_results(self, denied: Collection[bytes], labels: tuple[str, ...]) -> dict[str, set[Whole]]:
        """Return by name the classes of results that are denied, for a record with these labels."""
        found = dict[str, set[Whole]]()
        for name in RESULT_CLASSES:
            handle, compartments = self.handle("class", name), self._compartments(name, labels)
            possible = (handle,) if handle else (_UNNAMED, *self.unidentified)
            if wholes := {whole for one in possible for whole in class_among(denied, one, compartments)}:
                found[name] = wholes
        return found

    def _compartments(self, name: str, labels: tuple[str, ...]) -> list[bytes]:
        spellings = {labels, tuple(sorted(label.upper() for label in labels))}
        return [*filter(None, (self.handle("compartment", compartment_name(name, one)) for one in spellings))]
