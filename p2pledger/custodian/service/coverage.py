"""Find out which classes of records a reader's permissions cover, without looking at any record.

A clinician must be able to tell "no allergies are recorded" from "you may not see the allergies". So the node is asked
how it would decide requests for imaginary records of each class. The result depends only on the consents, and reveals
nothing about which records exist.
"""

from dataclasses import dataclass
from secrets import token_bytes

from msgspec.structs import replace

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.patients import patient_consents
from p2pledger.custodian.service.consent_cards import Cards
from p2pledger.custodian.service.known_restrictions import KnownRestrictions
from p2pledger.fhir.compartments import CLASSES
from p2pledger.fhir.dates import DAY_MS, civil
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.consent.denials import is_whole
from p2pledger.health.consent.older_form import with_exclusions
from p2pledger.health.consent.purposes import Purpose
from p2pledger.network.dry_run_api import Foresee, ForeseeReply
from p2pledger.primitives.crypto import BoxKey, SigningKey
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey
from p2pledger.vault.summary_wire import Coverage
from p2pledger.wallet.consents import ConsentCard, request_access
from p2pledger.wallet.keyring import Custodian, PersonKeys


@dataclass(frozen=True, slots=True)
class CoverageQuery:
    """Computes one reader's coverage of the charts at one custodian."""

    ledger: LedgerClient
    """A client of the custodian's own node."""
    custodian: Custodian
    cards: Cards
    reader: AccountKey
    organisation: bytes
    """The reader's organisation."""
    purpose: Purpose

    async def of(self, pid: bytes) -> dict[str, Coverage]:
        """Return the coverage of each class of a patient's records. Raises Unavailable or StoreError."""
        ordinary, sensitive = set[str](), set[str]()
        known = await KnownRestrictions.of(self.ledger, self.cards, pid, self.reader)
        may_exclude, unknown = await self._may_exclude_records(pid), (token_bytes(16),)
        for card in (None, *await self.cards.of(pid)):
            probes = self._probes(pid, card)
            ordinary |= await self._allowed(probes, known)
            if may_exclude:  # One excluded visit denies every request that does not declare its visits.
                ordinary |= await self._allowed([_declared(one, self.ledger.time.now_ms()) for one in probes], known)
                continue
            # Only a permission for all labels and compartments covers ones that nobody knows.
            wide = [replace(one, labels=unknown, compartments=unknown) for one in probes]
            sensitive |= await self._allowed(wide, known)
        return {
            name: "none" if name not in ordinary else "full" if name in sensitive else "limited" for name in CLASSES
        }

    def _probes(self, pid: bytes, card: ConsentCard | None) -> list[AccessRequest]:
        """Return a request for the ordinary records of each class, whatever their dates and authors."""
        nobody = PersonKeys(self.organisation, bytes(16), SigningKey(bytes(32)), BoxKey(bytes(32)))
        request = request_access(
            nobody,
            self.ledger.founding.chain,
            pid=pid,
            compartments=[bytes(16)],
            purpose=self.purpose,
            not_after_ms=2**50,
            card=card,
            reason=b"foreseen",
        )
        handle = self.custodian.handle
        return [
            replace(request, compartments=(handle(pid, "compartment", name),), classes=(handle(pid, "class", name),))
            for name in CLASSES
        ]

    async def _allowed(self, probes: list[AccessRequest], known: KnownRestrictions | None) -> set[str]:
        reply = await self.ledger.ask_unverified(Foresee(0, self.reader, tuple(probes)), ForeseeReply)
        # An emergency request gets its cosigner later.
        allowing = (Code.OK, Code.E_COSIGNERS) if self.purpose == "BTG" else (Code.OK,)
        return {
            name
            for name, probe, one in zip(CLASSES, probes, reply.decisions, strict=True)
            if one.code in allowing and not (known is not None and known.forbid(probe, one.consent_id))
        }

    async def _may_exclude_records(self, pid: bytes) -> bool:
        """Return whether records could be missing that no probe stands for: excepted ones, or those of a duplicate."""
        held = await patient_consents(self.ledger, pid, ())
        if held.has_policies and self.purpose != "BTG":  # A policy can allow the probes and deny a real request.
            return True
        terms = [one.terms for one in with_exclusions(held) if one.revoked is None and self.purpose != "BTG"]
        objections = [one for one in terms if one.base == "deny" and (one.labels or not is_whole(one))]
        return bool(held.merged or objections) or any(one.exceptions for one in terms)


def _declared(probe: AccessRequest, now_ms: int) -> AccessRequest:
    """Return the request for a record of this month whose author and visit no consent names."""
    year, month, _ = civil(now_ms // DAY_MS)
    unknown = (token_bytes(16),)
    return replace(probe, months=(year * 100 + month,) * 2, records=unknown, authors=unknown, encounters=unknown)
