"""Find out which classes of records a reader's permissions cover, without looking at any record.

A clinician must be able to tell "no allergies are recorded" from "you may not see the allergies". So the judge
decides requests for imaginary records of each class. The result depends only on the consents, and reveals
nothing about which records exist.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from secrets import token_bytes

from msgspec.structs import replace

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.consents.cards import Cards
from p2pledger.custodian.reads.reader_judge import ReaderJudge
from p2pledger.health.consent.contracts import AccessRequest, ConsentGrant
from p2pledger.health.consent.denials import is_whole
from p2pledger.health.consent.older_form import with_exclusions
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.consent.restrictions import only_denies
from p2pledger.health.fhir.compartments import CLASSES, RELATED_CLASSES
from p2pledger.health.fhir.dates import civil
from p2pledger.primitives.crypto import BoxKey, SigningKey
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.wire.summary_wire import CosignersReply, Coverage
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
    colleague: AccountKey | None = None
    """Who signs the reader's requests too."""

    async def of(self, pid: bytes, linked: Sequence[bytes] = ()) -> dict[str, Coverage]:
        """Return the coverage of each class of a patient's records. Raises Unavailable or StoreError."""
        ordinary, sensitive = set[str](), set[str]()
        judge = await ReaderJudge.of(self.ledger, self.cards, pid, self.reader, self.colleague, linked=linked)
        may_exclude, unknown = self._may_exclude_records(judge.held), (token_bytes(16),)
        for card in (None, *judge.own_cards):
            probes = self._probes(pid, card)
            ordinary |= await self._allowed(probes, judge)
            if may_exclude:  # One excluded visit denies every request that does not declare its visits.
                declared = [_declared(one, self.ledger.time.now_ms(), unknown) for one in probes]
                ordinary |= await self._allowed(declared, judge)
                continue
            # Only a permission for all labels and compartments covers ones that nobody knows.
            wide = [replace(one, labels=unknown, compartments=unknown) for one in probes]
            sensitive |= await self._allowed(wide, judge)
        if any(name not in sensitive for related in RELATED_CLASSES.values() for name in related):
            sensitive.discard("other")
        return {
            name: "none" if name not in ordinary else "full" if name in sensitive else "limited" for name in CLASSES
        }

    async def permits_a_part(self, judge: ReaderJudge) -> bool:
        """Return whether the reader could see any record, even if only one of a certain period, author or visit."""
        return any(code == Code.OK for _, code in await self._codes_within_permissions(judge))

    async def cosigners(self, pid: bytes, candidates: Sequence[AccountKey]) -> CosignersReply:
        """Return what policies close to the reader alone, and which candidates' signatures would open some of it."""
        judge = await ReaderJudge.of(self.ledger, self.cards, pid, self.reader)
        refused = await self._refused_by_policies(judge)
        helpful, opened = list[AccountKey](), list[AccessRequest]()
        for candidate in candidates if refused else ():
            codes = [one.code for one in await judge.with_colleague(candidate).decide(refused)]
            if Code.OK in codes:
                helpful.append(candidate)
                opened += (one for one, code in zip(refused, codes, strict=True) if code == Code.OK)
        if not refused:
            return CosignersReply("nothing")
        is_sensitive = all(one.labels for one in opened or refused)
        return CosignersReply("sensitive" if is_sensitive else "ordinary", tuple(helpful))

    async def _refused_by_policies(self, judge: ReaderJudge) -> list[AccessRequest]:
        """Return requests for imaginary records that the consents allow, but that no basis gets past the policies."""
        if not judge.held.has_policies or self.purpose == "BTG":
            return []
        codes = await self._codes_within_permissions(judge)
        allowed = {_records_of(probe) for probe, code in codes if code == Code.OK}
        return [probe for probe, code in codes if code == Code.E_POLICY and _records_of(probe) not in allowed]

    async def _codes_within_permissions(self, judge: ReaderJudge) -> list[tuple[AccessRequest, int]]:
        """Decide requests for imaginary records: those of this month, and those that each permission is limited to."""
        held, pid, now_ms = judge.held, judge.held.pid, self.ledger.time.now_ms()
        unknown, cards = (token_bytes(16),), judge.own_cards
        probes = [_declared(one, now_ms, unknown) for one in self._probes(pid, None)]
        for terms in (one.terms for one in held.consents if one.is_in_force(now_ms) and not only_denies(one)):
            own: list[ConsentCard | None] = [one for one in cards if one.consent_id == terms.consent_id]
            for card in own or [None]:
                ordinary = {_within(terms, _declared(one, now_ms, unknown)) for one in self._probes(pid, card)}
                labels = unknown if terms.labels is None else terms.labels
                probes += {*ordinary, *(replace(one, labels=labels) for one in ordinary)}
        decided = zip(probes, await judge.decide(probes), strict=True)
        return [(probe, one.code) for probe, one in decided if not judge.is_restricted_here(probe)]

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

    async def _allowed(self, probes: list[AccessRequest], judge: ReaderJudge) -> set[str]:
        return {name for name, one in zip(CLASSES, await judge.decide(probes), strict=True) if not one.code}

    def _may_exclude_records(self, held: PatientConsents) -> bool:
        """Return whether records could be missing that no probe stands for: excepted ones, or those of a duplicate."""
        if held.has_policies and self.purpose != "BTG":  # A policy can allow the probes and deny a real request.
            return True
        terms = [one.terms for one in with_exclusions(held) if one.revoked is None and self.purpose != "BTG"]
        objections = [one for one in terms if one.base == "deny" and (one.labels or not is_whole(one))]
        return bool(held.merged or objections) or any(one.exceptions for one in terms)


def _declared(probe: AccessRequest, now_ms: int, unknown: tuple[bytes]) -> AccessRequest:
    """Return the request for a record of this month whose author and visit no consent names."""
    year, month, _ = civil(now_ms // DAY_MS)
    return replace(probe, months=(year * 100 + month,) * 2, records=unknown, authors=unknown, encounters=unknown)


def _within(terms: ConsentGrant, probe: AccessRequest) -> AccessRequest:
    """Move a probe into the records that a permission covers, wherever the permission sets a limit."""
    return replace(
        probe,
        compartments=(terms.compartments or probe.compartments)[:1],
        classes=(terms.classes or probe.classes)[:1],
        months=terms.months or probe.months,
        records=(terms.records or probe.records)[:1],
        authors=(terms.authors or probe.authors)[:1],
        encounters=(terms.encounters or probe.encounters)[:1],
    )


def _records_of(probe: AccessRequest) -> tuple[object, ...]:
    """Return what a probe says about its records, without the consent on which it relies."""
    return probe.compartments, probe.classes, probe.labels, probe.months, probe.records, probe.authors, probe.encounters
