"""The second half of the portal's usual permission, which opens all allergies and medicines, even sensitive ones.

One permission cannot say "normal records of any class, and any record of these classes", so the portal signs two. The
id of the second follows from that of the first, which lets every device show and end them as one.
`web/src/patient/essentials.ts` is the other side.
"""

from collections.abc import Sequence
from dataclasses import replace

from msgspec import structs

from p2pledger.health.consent.contracts import ConsentGrant
from p2pledger.health.fhir.compartments import ResourceClass
from p2pledger.primitives.crypto import sha256
from p2pledger.wallet.consents import ConsentCard
from p2pledger.wallet.keyring import Custodian

ESSENTIAL_CLASSES: tuple[ResourceClass, ...] = ("allergy", "medication")


def essential_handles(custodian: Custodian, pid: bytes) -> tuple[bytes, ...]:
    """Return the sorted handles of a patient's allergies and medicines, as classes."""
    return tuple(sorted(custodian.handle(pid, "class", name) for name in ESSENTIAL_CLASSES))


def essentials_id(consent_id: bytes) -> bytes:
    """Return the id of the permission for allergies and medicines that goes with another permission."""
    return sha256(b"p2pl/essentials/1" + consent_id)[:16]


def essentials_with(
    grant: ConsentGrant, card: ConsentCard, handles: Sequence[bytes]
) -> tuple[ConsentGrant, ConsentCard]:
    """Return the permission for allergies and medicines that goes with a permission, and its consent card."""
    second = replace(card, consent_id=essentials_id(card.consent_id))
    terms = structs.replace(
        grant, consent_id=second.consent_id, doc_commit=second.commitment, labels=None, classes=tuple(handles)
    )
    return terms, second
