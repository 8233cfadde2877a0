"""Record what a hospital's registration desk does for patients without a wallet: paper forms, claim codes, merges.

Unlike enrolment, these wait for the chain, because somebody at the desk needs to know that they have taken effect.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import get_args

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.patients import patient_consents, patient_status
from p2pledger.client.time_display import moment
from p2pledger.custodian.consents.cards import Cards
from p2pledger.custodian.patients.deaths import DEATHS, REPORTS, DeathReport
from p2pledger.custodian.patients.directory import PatientDirectory, TypedNumber, only_one
from p2pledger.custodian.patients.enrolment import PatientRegistry
from p2pledger.custodian.patients.index import Identifier
from p2pledger.custodian.patients.merges import MergeRows
from p2pledger.custodian.reads.duplicates import own_duplicates
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.health import state_keys
from p2pledger.health.consent.contracts import ConsentGrant
from p2pledger.health.consent.denials import Denial, denials_of
from p2pledger.health.consent.evaluator import serves
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.proxies import DeceasedMark
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.enrolment.claims import ClaimOffer
from p2pledger.health.enrolment.contracts import CUSTODIAL
from p2pledger.health.enrolment.paper import PaperConsent, PaperWithdraw
from p2pledger.health.enrolment.policy import decode_policy
from p2pledger.health.vocabulary import RevokeReason
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import Code, InvalidInput, Refused, Rejected, Unavailable
from p2pledger.primitives.ids import Bytes16, Bytes32
from p2pledger.records.judge.merged_charts import closing_denials
from p2pledger.wallet.claim_codes import ClaimCode
from p2pledger.wallet.consents import ConsentCard
from p2pledger.wallet.enrolment import offer_claim
from p2pledger.wallet.keyring import Custodian, PersonKeys

UPGRADE = "protocol version 3; 'p2pledger chain upgrade status' shows what the upgrade needs"
_NOT_STAFF = "the clerk must be registered at this organisation, not suspended, and have a valid credential"
_NARROWED = (
    "this consent opens no sensitive records, because a past or present proxy who may not see them could have signed "
    "it. That takes the patient's own consent, or one that a proxy without this limit signs with their own key"
)
_ADVICE = {
    Code.E_NOT_OWNER: "this patient has her own key, so only she can grant or revoke consents, in the portal or wallet",
    Code.E_UNKNOWN_ACTOR: _NOT_STAFF,
    Code.E_SUSPENDED: _NOT_STAFF,
    Code.E_CREDENTIAL: _NOT_STAFF,
}


@dataclass(frozen=True, slots=True)
class PaperForm:
    """A form that a patient has signed, and the clerk who vouches for it."""

    document: Bytes32
    """The SHA-256 of the scan."""
    clerk: PersonKeys


class PatientDesk:
    """An organisation's registration desk. Every call may raise InvalidInput, Refused, Unavailable or StoreError."""

    def __init__(self, tables: Tables, ledger: LedgerClient, custodian: Custodian) -> None:
        """Submit transactions through `ledger`, which acts as the organisation."""
        self.tables, self.ledger, self.custodian = tables, ledger, custodian
        self.registry = PatientRegistry(tables, lambda: ledger, custodian, wait_s=0)

    async def find(self, patient: TypedNumber | Identifier | bytes) -> bytes | None:
        """Return the pid of one of our patients, given a number or a pid, or None. Raises SeveralPatients."""
        if not isinstance(patient, bytes):
            number = TypedNumber(*patient) if isinstance(patient, tuple) else patient
            found = await trio.to_thread.run_sync(PatientDirectory(self.tables, self.custodian).find, number)
            return only_one([one for one in found if one.is_ours]) or (number.pid and await self.find(number.pid))
        identity = await self.ledger.identity(patient)
        if identity is None:
            return next(iter(await self.registry.waiting([patient])), None)
        return patient if (identity.kind, identity.organisation) == ("patient", self.custodian.organisation) else None

    async def state_of(self, pid: bytes) -> str:
        """Describe in words whether a patient is enrolled, has claimed their record, or has their own wallet."""
        identity, status = await self.ledger.identity(pid), await patient_status(self.ledger, pid)
        if identity is None:
            return "enrolled here; the chain has yet to confirm it"
        if status.enrolled_ms is not None:
            return "enrolled, not claimed" if status.claimed_ms is None else f"claimed {moment(status.claimed_ms)}"
        if identity.attestation_commit == CUSTODIAL:
            return "enrolled, not claimed; this organisation holds the key until the upgrade to protocol version 3"
        return "registered with the patient's own wallet"

    # Paper forms

    async def start_ms(self) -> int:
        """Return a time that the next block has certainly reached, even if our clock is ahead of the chain's."""
        await self.ledger.time.ask_again()
        return self.ledger.time.now_ms() - self.ledger.founding.parameters.drift_ms

    async def paper_opens_to_others(self) -> bool:
        """Return whether the consortium lets paper consents open records to other organisations."""
        return decode_policy(await self.ledger.current(state_keys.PAPER_POLICY)).opens

    async def record(self, terms: ConsentGrant, form: PaperForm, card: ConsentCard | None = None) -> None:
        """Record a consent or an objection, and store the card with which staff can use the consent."""
        await self._prepare(terms.pid, "paper consents and objections need")
        with _with_advice(_ADVICE):
            operation = PaperConsent(terms, Bytes16(form.clerk.did), form.document)
            await self.ledger.submit(operation, cosigners=[form.clerk.signing])
        if card is not None:
            await Cards(self.tables, lambda: self.ledger).keep(card.dump())

    async def warnings_about(self, terms: ConsentGrant) -> list[str]:
        """Tell the clerk about each restriction that a paper consent does not override, and if it was narrowed."""
        held = await patient_consents(self.ledger, terms.pid)
        found = {one.id: one for one in denials_of(held) if _limits(one, terms)}
        stored = (one.terms for one in held.consents if one.terms.consent_id == terms.consent_id)
        is_narrowed = any(one.labels != terms.labels for one in stored)
        return [*map(_warning, found.values()), *([_NARROWED] if is_narrowed else [])]

    async def withdraw(self, pid: bytes, consent_id: bytes, reason: RevokeReason, form: PaperForm) -> None:
        """Record that a patient's paper consent or objection has ended."""
        await self._prepare(pid, "paper consents and objections need")
        if consent_id not in (await patient_status(self.ledger, pid)).paper:
            raise InvalidInput(f"{consent_id.hex()} is not a paper form of this patient; 'patient show' lists them")
        with _with_advice({**_ADVICE, Code.E_STATE: "this form has already been withdrawn"}):
            operation = PaperWithdraw(Bytes16(consent_id), reason, Bytes16(form.clerk.did), form.document)
            await self.ledger.submit(operation, cosigners=[form.clerk.signing])

    # Claim codes

    async def issue_codes(
        self, pid: bytes, span_ms: int, clerk: PersonKeys | None
    ) -> tuple[dict[bytes, ClaimCode], int]:
        """Issue a code for each of a patient's unclaimed identities. Return them by pid, and when they expire."""
        offers = await self.prepare_codes(pid, span_ms, None if clerk is None else clerk.did)
        with _with_advice(_ADVICE):
            await self.ledger.submit(*(offer for offer, _ in offers), cosigners=[clerk.signing] if clerk else [])
        return {offer.pid: code for offer, code in offers}, offers[0][0].expires_ms

    async def prepare_codes(self, pid: bytes, span_ms: int, clerk: bytes | None) -> list[tuple[ClaimOffer, ClaimCode]]:
        """Generate the codes of `issue_codes` with their operations, which the clerk with this did must cosign."""
        if not 0 < span_ms <= limits.CLAIM_CODE_MS_MAX:
            raise InvalidInput(f"a claim code can work for at most {limits.CLAIM_CODE_MS_MAX // DAY_MS} days")
        await self._prepare(pid, "claim codes need")
        await self._follow_own_separation(pid, await trio.to_thread.run_sync(self.tables.get, REPORTS, pid))
        if await self._is_deceased(pid) or any(mark.is_deceased for mark in await self._death_notes([pid])):
            raise InvalidInput("this patient has been reported dead, so no claim code is issued")
        group = [pid, *await self._merged_on_chain(pid)]
        unclaimed = [one for one in group if (await patient_status(self.ledger, one)).is_unclaimed]
        if not unclaimed:
            raise InvalidInput("this patient already has her own key; if she has lost it, her guardians can replace it")
        start_ms = await self.start_ms()
        expires_ms = min(self.ledger.time.now_ms() + span_ms, start_ms + limits.CLAIM_CODE_MS_MAX)
        return [offer_claim(self.custodian, one, expires_ms, clerk) for one in unclaimed]

    # Merges

    async def would_close_a_chart(self, pid: bytes, other: bytes) -> bool:
        """Return whether a merge would extend the restriction of a part of one chart to the whole of the other."""
        now_ms, held = self.ledger.time.now_ms(), list[PatientConsents]()
        for identity in (pid, other):
            with suppress(Unavailable):  # The merge must still be recorded, and it reports the outage itself.
                held += (await patient_consents(self.ledger, identity)).identities
        return any(denial.holds_at(now_ms) for one in held for denial in closing_denials(one))

    async def merge(self, pid: bytes, other: bytes) -> None:
        """Merge two identities. Under protocol version 2, the chain is told after the upgrade."""
        if pid == other:
            raise InvalidInput("both identifiers belong to the same identity, so there is nothing to merge")
        await self.registry.decide(pid, other, is_merged=True)
        await self.send(pid, other)
        if self.registry.sender.has_enrolment and other not in await self._merged_on_chain(pid):
            raise InvalidInput("the chain has refused this merge; 'patient show' tells what it knows about each")

    async def separate(self, pid: bytes, other: bytes) -> None:
        """Undo a merge."""
        direct = await trio.to_thread.run_sync(self._neighbours, pid)
        if other not in (*direct, *(await patient_status(self.ledger, pid)).direct):
            if other in await self.registry.group(pid):
                raise InvalidInput("these two are merged only through other records; separate those instead")
            raise InvalidInput("these two records are not merged")
        await self.registry.decide(pid, other, is_merged=False)
        await self.send(pid, other)
        if other in (await patient_status(self.ledger, pid)).direct:
            raise Rejected(Code.E_NOT_OWNER, "one patient has claimed both records, so only she can separate them")

    async def unconfirmed_merges(self, pid: bytes) -> list[bytes]:
        """Return the identities whose merge with this one, or separation from it, the chain has yet to confirm."""

        def unsent() -> list[bytes]:
            with self.tables.reading() as rows:
                return [one.other(pid) for one in MergeRows(rows).unsent(pid)]

        return await trio.to_thread.run_sync(unsent)

    def _neighbours(self, pid: bytes) -> list[bytes]:
        with self.tables.reading() as rows:
            return MergeRows(rows).neighbours(pid)

    async def _merged_on_chain(self, pid: bytes) -> list[bytes]:
        return [one.pid for one in (await patient_status(self.ledger, pid)).merged]

    # Deaths

    async def unconfirmed_deaths(self) -> list[DeceasedMark]:
        """Return the reported deaths, and the corrections, that the chain does not have yet."""
        for pid, data in await trio.to_thread.run_sync(lambda: [*self.tables.all(REPORTS)]):
            await self._follow_own_separation(pid, data)
        rows = await trio.to_thread.run_sync(lambda: [*self.tables.all(DEATHS)])
        marks = (decode(DeceasedMark, data, ROW_BYTES_MAX) for _, data in rows)
        return [one for one in marks if one.is_deceased != await self._is_deceased(one.pid)]

    async def withdraw_death(self, pid: bytes) -> bool:
        """Note that a patient is alive. Return whether the chain has her death, so that a second member must sign."""
        group = await self._identities(pid)
        is_on_chain = any([await self._is_deceased(one) for one in group])
        if not is_on_chain and not any(mark.is_deceased for mark in await self._death_notes(group)):
            raise InvalidInput("this patient is not noted as dead")
        await self.registry.change(lambda patients: patients.deaths.note_alive(group, b"the desk"))
        return is_on_chain

    async def _follow_own_separation(self, pid: bytes, report: bytes | None) -> None:
        """Withdraw a death that came through a merge, if either patient has undone that merge with her own key."""
        dead = pid if report is None else decode(DeathReport, report, ROW_BYTES_MAX).about
        if dead != pid and dead not in (group := await self._identities(pid)):
            await self.registry.change(lambda patients: patients.deaths.follow_separation(group))

    async def _identities(self, pid: bytes) -> list[bytes]:
        """Return a patient and her duplicates. Her own separation is recorded only on the chain."""
        if not self.registry.sender.has_enrolment:
            return [pid, *await self.registry.group(pid)]
        return [pid, *await own_duplicates(self.ledger, self.tables, pid)]

    async def _is_deceased(self, pid: bytes) -> bool:
        return await self.ledger.current(state_keys.deceased(pid)) is not None

    async def _death_notes(self, pids: Sequence[bytes]) -> list[DeceasedMark]:
        rows = await trio.to_thread.run_sync(self.tables.get_many, DEATHS, pids)
        return [decode(DeceasedMark, data, ROW_BYTES_MAX) for data in rows.values()]

    # The chain

    async def _prepare(self, pid: bytes, what_needs: str) -> None:
        if not self.registry.sender.has_enrolment:
            raise Rejected(Code.E_UNKNOWN_KIND, f"{what_needs} {UPGRADE}")
        await self.send(pid, *await self.registry.group(pid))

    async def send(self, *pids: bytes) -> None:
        """Send the chain everything that waits for these patients."""
        sender = self.registry.sender
        try:
            await sender.enrol(await self.registry.waiting(pids))
            if sender.has_enrolment:
                await sender.convert(pids)
                await sender.send_merges_of(pids)
        except Unavailable as error:
            raise Unavailable(f"{error}. The vault service sends enrolments and merges later by itself") from error


def _limits(denial: Denial, terms: ConsentGrant) -> bool:
    """Return whether a denial shares a time and a purpose with a consent. It may still be about other readers."""
    other = denial.source.terms
    if denial.is_default_only or other.consent_id == terms.consent_id:
        return False
    if max(other.valid_from_ms, terms.valid_from_ms) >= min(other.valid_to_ms, terms.valid_to_ms):
        return False
    return any(all(serves(some, one) for some in (terms.purposes, *denial.purposes)) for one in get_args(Purpose))


def _warning(denial: Denial) -> str:
    pid, name = denial.source.terms.pid.hex(), denial.id.hex()
    if not denial.is_paper:
        return f"the patient's restriction {name} still holds against this consent; only she can lift it"
    return (
        f"the objection {name} still holds, and this consent does not override it. If the patient has withdrawn it, "
        f"record that too: 'p2pledger patient withdraw {pid} {name} --document FORM --clerk NAME'"
    )


@contextmanager
def _with_advice(advice: Mapping[Code, str]) -> Iterator[None]:
    """Replace a refusal's bare code with advice that the clerk can act on."""
    try:
        yield
    except Refused as error:
        if error.code in advice:
            raise Rejected(error.code, advice[error.code]) from error
        raise
