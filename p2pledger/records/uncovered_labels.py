"""Sensitive records that a FHIR Consent names by their labels and does not open, told before it is signed.

A permission opens a record if it has all of the record's labels, and under rules 1 every sensitive record has `R`. One
for psychiatry alone could be given `R` as well, but then it would open too much: a psychiatric record that has a
further reason, of which HL7 or the source has no name, looks on the chain like one that has none. Where the chain's
rules tell the two apart, the names file has the label `r` (`sensitivity.by_reason`).
"""

from collections.abc import Container, Iterator

from p2pledger.fhir.pcf import PcfConsent, Provision


def unopened(read: PcfConsent, handles: Container[str]) -> Iterator[str]:
    """A sentence for each permission that opens less than its labels say; `handles` are those of the names file."""
    for permission in (read.whole,) if read.base == "permit" else read.exceptions:
        labels = permission.labels or ()
        unknown = [label for label in labels if f"label/{label}" not in handles]
        if labels and "R" not in labels and "label/r" in handles:
            yield (
                f"of the sensitive records it opens to {_readers(permission)} those that nothing else than "
                f"{', '.join(labels)} makes sensitive"
            )
        elif labels and "R" not in labels:
            yield (
                f"it opens no sensitive record to {_readers(permission)}, although it permits {', '.join(labels)}: "
                "every sensitive record is labelled R as well. "
                "To open some, import a Consent that names them in provision.data, without labels"
            )
        elif unknown:
            yield (
                f"it opens no record labelled {', '.join(unknown)} to {_readers(permission)}: the names file is of "
                "release 0.1.0. Have the custodian write it anew with 'consent names'"
            )


def _readers(permission: Provision) -> str:
    return ", ".join(actor.reference for actor in permission.actors) or "anybody"
