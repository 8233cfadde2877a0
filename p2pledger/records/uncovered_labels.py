"""Warn, before signing, if a FHIR Consent permits a sensitive label but would not open the records that have it.

A permission covers a record only if it includes all of the record's labels. Under protocol version 1, every sensitive
record also has the label `R` (restricted), so a permission for psychiatry alone covers no records. Adding `R` would
grant too much: it would also cover psychiatric records that are restricted for a second, unnamed reason. Later protocol
versions write `r` where `R` is only implied by another label (see `sensitivity.by_reason`). The names file contains `r`
if the chain makes this distinction.
"""

from collections.abc import Container, Iterator

from p2pledger.health.fhir.pcf import PcfConsent, Provision


def unopened(read: PcfConsent, handles: Container[str]) -> Iterator[str]:
    """Yield a warning for each permission in a FHIR Consent that covers fewer records than its labels suggest.

    `handles` is `Names.handles` for the patient's chart.
    """
    for permission in (read.whole,) if read.base == "permit" else read.exceptions:
        labels = permission.labels or ()
        unknown = [label for label in labels if f"label/{label}" not in handles]
        if labels and "R" not in labels and "label/r" in handles:
            yield (
                f"of the sensitive records it opens to {_readers(permission)} only those whose sole reason is "
                f"{', '.join(labels)}"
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
                "release 0.1.0. Have the custodian write it again with 'consent names'"
            )


def _readers(permission: Provision) -> str:
    return ", ".join(actor.reference for actor in permission.actors) or "anybody"
